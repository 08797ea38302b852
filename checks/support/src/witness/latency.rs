//! A TCP proxy that adds latency, for kernels without netem. It runs on threads of its own.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Starts a proxy to the server of a database URL, and returns the URL through that proxy.
pub(crate) fn delay(url: &str, round_trip: Duration) -> String {
    let server = url.split(['@', '/']).nth(3).unwrap().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let delayed = url.replace(&server, &listener.local_addr().unwrap().to_string());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = server.clone();
            thread::spawn(move || {
                let Ok(server) = TcpStream::connect(server) else { return };
                forward(client.try_clone().unwrap(), server.try_clone().unwrap(), round_trip / 2);
                forward(server, client, round_trip / 2);
            });
        }
    });
    delayed
}

fn forward(mut from: TcpStream, mut to: TcpStream, latency: Duration) {
    let (sender, in_flight) = mpsc::channel();
    drop(to.set_nodelay(true));
    thread::spawn(move || {
        let mut buffer = [0; 16 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            drop(sender.send((Instant::now() + latency, buffer[..length].to_vec())));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Both));
    });
}
