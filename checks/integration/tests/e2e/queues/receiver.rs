//! The mail server. A request is in flight until it is answered, or its connection is closed.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The tenant whose requests can be [held](Receiver::hold).
pub(super) const HELD: &str = "held";

const LATENCY: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub(super) struct Receiver {
    pub(super) address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
    is_holding: Arc<AtomicBool>,
}

struct Request {
    tenant: String,
    number: u32,
    arrived: Instant,
    /// The requests of its tenant that were in flight then, including itself.
    concurrency: usize,
    state: State,
}

#[derive(PartialEq, Eq)]
enum State {
    InFlight,
    Answered,
    Closed,
}

impl Receiver {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let receiver = Self { address, requests: Arc::default(), is_holding: Arc::default() };
        let shared = receiver.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let receiver = shared.clone();
                thread::spawn(move || serve(&stream, &receiver));
            }
        });
        receiver
    }

    /// Sets whether the requests of the tenant [`HELD`] stay unanswered.
    pub(super) fn hold(&self, is_holding: bool) {
        self.is_holding.store(is_holding, SeqCst);
    }

    pub(super) fn in_flight(&self, tenant: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|it| it.tenant == tenant && it.state == State::InFlight).count()
    }

    pub(super) fn requests(&self, tenant: &str, numbers: &Range<u32>) -> usize {
        self.requests.lock().unwrap().iter().filter(|it| it.tenant == tenant && numbers.contains(&it.number)).count()
    }

    pub(super) fn has_answered(&self, tenant: &str, mut numbers: Range<u32>) -> bool {
        let requests = self.requests.lock().unwrap();
        let answered = || requests.iter().filter(|it| it.tenant == tenant && it.state == State::Answered);
        numbers.all(|number| answered().any(|it| it.number == number))
    }

    pub(super) fn max_concurrency(&self) -> usize {
        self.requests.lock().unwrap().iter().map(|request| request.concurrency).max().unwrap()
    }

    pub(super) fn max_arrivals(&self, period: Duration) -> usize {
        let requests = self.requests.lock().unwrap();
        let count_from = |first: usize| {
            requests[first..].iter().take_while(|later| later.arrived < requests[first].arrived + period).count()
        };
        (0..requests.len()).map(count_from).max().unwrap()
    }
}

fn serve(mut stream: &TcpStream, Receiver { requests, is_holding, .. }: &Receiver) -> Option<()> {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).ok()?;
    let (tenant, number) = line.strip_suffix('\n')?.split_once(' ')?;
    let index = {
        let mut requests = requests.lock().unwrap();
        let concurrency = 1 + requests.iter().filter(|it| it.tenant == tenant && it.state == State::InFlight).count();
        let number = number.parse().unwrap();
        let arrived = Instant::now();
        requests.push(Request { tenant: tenant.into(), number, arrived, concurrency, state: State::InFlight });
        requests.len() - 1
    };

    stream.set_read_timeout(Some(LATENCY)).unwrap();
    let is_open = loop {
        let is_open = stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        if !is_open || tenant != HELD || !is_holding.load(SeqCst) {
            break is_open;
        }
    };
    requests.lock().unwrap()[index].state = if is_open { State::Answered } else { State::Closed };
    stream.write_all(b"\n").ok()
}
