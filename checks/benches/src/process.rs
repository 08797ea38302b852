//! The CPU time and memory of other processes, from `/proc`.

use std::fs::{read_dir, read_to_string};

/// The unit of CPU times in `/proc`, in microseconds.
const TICK: f64 = 10_000.0;

struct Stat {
    parent: u32,
    own_ticks: u64,
    /// The CPU time of its children that have exited.
    reaped_ticks: u64,
}

/// Returns the CPU time of a process in microseconds.
#[must_use]
pub fn cpu(process: u32) -> f64 {
    stat(process).unwrap().own_ticks as f64 * TICK
}

/// Returns the CPU time of the children that this process has waited for, in microseconds.
#[must_use]
pub fn cpu_of_ended_children() -> f64 {
    stat(std::process::id()).unwrap().reaped_ticks as f64 * TICK
}

/// Returns the CPU time of a process and its past and present single-threaded children, except one, in microseconds.
#[must_use]
pub fn cpu_with_children(process: u32, except: u32) -> f64 {
    loop {
        let parent = stat(process).unwrap();
        let all = read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let children = all.filter(|id| *id != except).filter_map(|id| Some((id, stat(id)?)));
        let children = children.filter(|(_, child)| child.parent == process);
        let running: f64 = children.map(|(id, child)| thread_cpu(id).unwrap_or(child.own_ticks as f64 * TICK)).sum();
        // A child that has exited meanwhile may be in neither sum.
        if stat(process).unwrap().reaped_ticks == parent.reaped_ticks {
            return (parent.own_ticks + parent.reaped_ticks) as f64 * TICK + running;
        }
    }
}

/// Returns the id of the parent of a process.
#[must_use]
pub fn parent(process: u32) -> u32 {
    stat(process).unwrap().parent
}

/// Returns the resident memory of a process in megabytes.
#[must_use]
pub fn resident(process: u32) -> f64 {
    let status = read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<f64>().unwrap() * 1_024.0 / 1e6
}

/// Returns the CPU time of a thread in microseconds, if the kernel has it. Whole ticks are too coarse for a sum over a
/// hundred processes.
fn thread_cpu(thread: u32) -> Option<f64> {
    let text = read_to_string(format!("/proc/{thread}/schedstat")).ok()?;
    let nanoseconds: f64 = text.split(' ').next()?.parse().ok()?;
    (nanoseconds > 0.0).then_some(nanoseconds / 1e3)
}

fn stat(process: u32) -> Option<Stat> {
    let text = read_to_string(format!("/proc/{process}/stat")).ok()?;
    let fields: Vec<_> = text.rsplit_once(')')?.1.split_whitespace().collect();
    // As numbered in proc(5). The first two end with the parenthesis.
    let field = |number: usize| fields[number - 3].parse::<u64>().unwrap();
    Some(Stat {
        parent: field(4).try_into().ok()?,
        own_ticks: field(14) + field(15),
        reaped_ticks: field(16) + field(17),
    })
}
