//! A TCP proxy in front of PostgreSQL that injects faults into commits.
//!
//! The proxy does not parse the protocol. A request is a commit of the workload if it contains the name of a grain, and
//! that of a commit function or of a statement that was prepared for it. If that stops being true, the test fails
//! because no fault has occurred.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_support::proxy::{self, Incoming};
use rand::seq::SliceRandom as _;
use rand::{Rng, RngExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::sync::{RwLock, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::history::Names;
use crate::tally::{Fault, Subject, Tally};

/// The time after which the PostgreSQL backend of the library gives up on a commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest time for which a commit is held after it was given up.
const MAX_OVERTIME: Duration = Duration::from_millis(1_500);

const COMMIT_FUNCTION: &[u8] = b"gristmill_commit";

/// Part of the statement that changes a state in distributed tables.
const DISTRIBUTED_COMMIT: &[u8] = b"UPDATE gristmill_state";

/// Follows the commit function if the statements of several grains share its transaction.
const SHARED_TIMEOUT: &[u8] = b"SELECT set_config('statement_timeout'";

/// Part of the query that members send only while there is an old snapshot.
const HORIZON_QUERY: &[u8] = b"FROM pg_locks";

/// The severity field of an `ErrorResponse` message.
const ERROR_FIELD: &[u8] = b"VERROR\0";

pub(crate) struct Proxy {
    listener: proxy::Proxy,
    shared: Arc<Shared>,
}

/// The faults of one workload.
pub(crate) struct Plan {
    /// Those whose commits are held.
    pub(crate) subjects: &'static [Subject],
    /// The milliseconds between two faults.
    pub(crate) pause: Range<u64>,
}

struct Shared {
    tally: Tally,
    /// The fault for the next commit.
    armed: Mutex<Option<CommitFault>>,
    /// The fault waits for a commit that has the statements of several grains.
    awaits_shared: AtomicBool,
    /// A change closes all connections.
    cut: watch::Sender<()>,
    /// The address of the member that cannot reach the database.
    blocked: watch::Sender<Option<String>>,
    triggers: Mutex<Vec<Trigger>>,
    /// Each held commit has a read guard until it is delivered.
    held: RwLock<()>,
}

#[derive(Clone, Copy)]
enum CommitFault {
    /// Closes the connection without forwarding the commit.
    Cut,
    /// Forwards the commit, discards the answer, and closes the connection after this time.
    DropAnswer(Duration),
    DelayAnswer(Duration),
    /// Holds the commit until it is given up. Then lets this many requests for the same grain pass, and delivers the
    /// commit just before the next one. This places it between any two steps of the next activation.
    Hold {
        subject: Subject,
        passing: u32,
    },
}

/// Delivers a held commit ahead of a later request for the same grain.
struct Trigger {
    grain: String,
    passing: u32,
    /// Receives a sender, which is dropped once the database has processed the commit.
    release: oneshot::Sender<oneshot::Sender<()>>,
}

impl Proxy {
    pub(crate) fn start(database: &str, tally: Tally) -> Self {
        let (armed, awaits_shared, cut, triggers, held) = Default::default();
        let shared =
            Arc::new(Shared { tally, armed, awaits_shared, cut, blocked: watch::Sender::default(), triggers, held });
        let relaying = Arc::clone(&shared);
        Self { listener: proxy::Proxy::start(database, move |incoming| Arc::clone(&relaying).relay(incoming)), shared }
    }

    pub(crate) fn address(&self) -> &str {
        self.listener.address()
    }

    /// Closes the present and future connections of the member at this address, until the next call.
    pub(crate) fn block(&self, member: Option<&str>) {
        self.shared.blocked.send_replace(member.map(String::from));
    }

    /// Injects faults until the round is over. Returns when every held commit has been delivered.
    pub(crate) async fn inject(
        &self,
        Plan { subjects, pause }: Plan,
        mut random: impl Rng,
        is_over: impl Fn() -> bool,
    ) {
        let mut deck = Vec::new();
        while !is_over() {
            if deck.is_empty() {
                deck = shuffled_deck(subjects, &mut random);
            }
            self.shared.awaits_shared.store(random.random_ratio(1, 3), Ordering::Relaxed);
            match deck.pop().unwrap() {
                Some(fault) => *self.shared.armed.lock().unwrap() = Some(fault),
                None => {
                    self.shared.cut.send_replace(());
                    self.shared.tally.fault(Fault::CutAll, "");
                }
            }
            sleep(Duration::from_millis(random.random_range(pause.clone()))).await;
            self.shared.awaits_shared.store(false, Ordering::Relaxed);
            while self.shared.armed.lock().unwrap().is_some() && !is_over() {
                sleep(Duration::from_millis(10)).await;
            }
        }
        *self.shared.armed.lock().unwrap() = None;
        drop(self.shared.held.write().await);
    }
}

/// Every kind of fault in random order. `None` closes all connections.
fn shuffled_deck(subjects: &[Subject], random: &mut impl Rng) -> Vec<Option<CommitFault>> {
    let mut millis = |range| Duration::from_millis(random.random_range(range));
    let mut deck = vec![
        None,
        Some(CommitFault::Cut),
        Some(CommitFault::DropAnswer(millis(20..200))),
        Some(CommitFault::DropAnswer(millis(20..4_000))),
        Some(CommitFault::DelayAnswer(millis(20..500))),
        Some(CommitFault::DelayAnswer(millis(500..3_500))),
    ];
    for &subject in subjects {
        let passing = if random.random_ratio(2, 3) { 0..4 } else { 2..8 };
        deck.push(Some(CommitFault::Hold { subject, passing: random.random_range(passing) }));
    }
    deck.shuffle(random);
    deck
}

impl Shared {
    /// An I/O error closes both sides, which the member sees as one more broken connection.
    async fn relay(self: Arc<Self>, incoming: Incoming) -> io::Result<()> {
        let (mut member, mut database) = incoming.connect().await?;
        let mut request = vec![0; 64 * 1024];
        let mut answer = vec![0; 64 * 1024];
        let mut cut = self.cut.subscribe();
        let mut delayed_until = None;
        let mut commits = vec![COMMIT_FUNCTION.to_vec(), DISTRIBUTED_COMMIT.to_vec()];
        let mut blocked = self.blocked.subscribe();
        let mut startup = Vec::new();
        loop {
            if blocked.borrow().as_ref().is_some_and(|address| contains(&startup, address.as_bytes())) {
                self.tally.add("blocked_connections", 1);
                return Ok(());
            }
            let request = tokio::select! {
                _ = cut.changed() => return Ok(()),
                _ = blocked.changed() => continue,
                () = async { sleep_until(delayed_until.unwrap()).await }, if delayed_until.is_some() => {
                    delayed_until = None;
                    continue;
                }
                length = database.read(&mut answer), if delayed_until.is_none() => {
                    match length? {
                        0 => return Ok(()),
                        length => member.write_all(&answer[..length]).await?,
                    }
                    continue;
                }
                length = member.read(&mut request) => &request[..length?],
            };
            if request.is_empty() {
                return Ok(());
            }
            if startup.is_empty() && contains(request, b"application_name") {
                startup = request.to_vec();
            }
            self.deliver_held_before(request).await;
            commits.extend(prepared_commit(request).map(Vec::from));
            if contains(request, HORIZON_QUERY) {
                self.tally.add_horizon_query();
            }
            let Some((fault, grain)) = self.take_fault(request, &commits) else {
                database.write_all(request).await?;
                continue;
            };
            match fault {
                CommitFault::Cut => {
                    self.tally.fault(Fault::CutCommit, grain);
                    return Ok(());
                }
                CommitFault::DropAnswer(silence) => {
                    database.write_all(request).await?;
                    self.tally.fault(Fault::DroppedAnswer, format!("{grain}, closed after {silence:?}"));
                    drop(timeout(silence, discard_answers(member, database)).await);
                    return Ok(());
                }
                CommitFault::DelayAnswer(delay) => {
                    database.write_all(request).await?;
                    self.tally.fault(Fault::DelayedAnswer, format!("{grain}, by {delay:?}"));
                    delayed_until = Some(Instant::now() + delay);
                }
                CommitFault::Hold { subject, passing } => {
                    return self.hold(member, database, request, grain, subject, passing).await;
                }
            }
        }
    }

    fn take_fault<'a>(&self, request: &'a [u8], commits: &[Vec<u8>]) -> Option<(CommitFault, &'a str)> {
        let mut armed = self.armed.lock().unwrap();
        if armed.is_none() || !commits.iter().any(|commit| contains(request, commit)) {
            return None;
        }
        let grain = match *armed {
            Some(CommitFault::Hold { subject, .. }) => grain_of(subject, request)?,
            _ => Names::first_in(request)?,
        };
        if contains(request, SHARED_TIMEOUT) {
            self.tally.fault(Fault::SharedCommit, grain);
        } else if self.awaits_shared.load(Ordering::Relaxed) {
            return None;
        }
        Some((armed.take()?, grain))
    }

    async fn hold(
        &self,
        mut member: TcpStream,
        mut database: TcpStream,
        request: &[u8],
        grain: &str,
        subject: Subject,
        passing: u32,
    ) -> io::Result<()> {
        let _held = self.held.read().await;
        let began = Instant::now();
        let mut request = request.to_vec();
        // The statements of a transaction may follow. The member closes the connection when it gives up.
        let rest = async { while member.read_buf(&mut request).await.is_ok_and(|length| length > 0) {} };
        drop(timeout(COMMIT_TIMEOUT + MAX_OVERTIME, rest).await);
        let (release, released) = oneshot::channel();
        self.triggers.lock().unwrap().push(Trigger { grain: grain.into(), passing, release });
        let _waiting_request = timeout(MAX_OVERTIME, released).await;

        let held_for = began.elapsed();
        let mut answer = Vec::new();
        database.write_all(&request).await?;
        database.shutdown().await?;
        database.read_to_end(&mut answer).await?;
        // A commit is held for less than the timeout if its member is killed.
        let fault = if held_for >= COMMIT_TIMEOUT { Fault::LateCommit(subject) } else { Fault::OrphanedCommit };
        let is_applied = !contains(&answer, ERROR_FIELD);
        self.tally.fault(fault, format!("{grain}, held for {held_for:.3?}, applied: {is_applied}"));
        self.tally.add("held_commits_applied", is_applied.into());
        Ok(())
    }

    /// Delivers the held commits that wait for this request, and waits until the database has processed them.
    async fn deliver_held_before(&self, request: &[u8]) {
        let is_due = |trigger: &mut Trigger| {
            if !contains(request, trigger.grain.as_bytes()) {
                return trigger.release.is_closed();
            }
            trigger.passing.checked_sub(1).map(|passing| trigger.passing = passing).is_none()
        };
        let due: Vec<_> = self.triggers.lock().unwrap().extract_if(.., is_due).collect();
        for trigger in due {
            let (sender, processed) = oneshot::channel();
            drop(trigger.release.send(sender));
            drop(processed.await);
        }
    }
}

/// Forwards requests and discards answers until one side closes the connection.
async fn discard_answers(mut member: TcpStream, mut database: TcpStream) {
    let (mut answers, mut requests) = database.split();
    let mut nowhere = sink();
    tokio::select! {
        _ = copy(&mut member, &mut requests) => {}
        _ = copy(&mut answers, &mut nowhere) => {}
    }
}

/// The grain whose data of this sort a commit changes. docs/internals/storage-format.md describes the keys of rows.
fn grain_of(subject: Subject, commit: &[u8]) -> Option<&str> {
    let prefix: &[u8] = match subject {
        Subject::TraitGrain => {
            return Names::first_in(commit).filter(|it| Names::is_account(it) || Names::is_counter(it));
        }
        Subject::WriteBehind => return Names::first_in(commit).filter(|it| Names::is_diary(it)),
        Subject::AtomicCall => return Names::first_in(commit),
        Subject::StructGrain => b"Cwallet\0",
        Subject::Job => b"Jwallet\0",
        Subject::Topic => b"Cgristmill/topic\0",
    };
    let start = commit.windows(prefix.len()).position(|window| window == prefix)?;
    Names::first_in(&commit[start..])
}

/// Returns the name in a `Parse` message for a commit function, with its terminating zero.
fn prepared_commit(request: &[u8]) -> Option<&[u8]> {
    let (_, body) = request.strip_prefix(b"P").filter(|_| contains(request, COMMIT_FUNCTION))?.split_at_checked(4)?;
    body.split_inclusive(|byte| *byte == 0).next().filter(|name| name.len() > 1)
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
