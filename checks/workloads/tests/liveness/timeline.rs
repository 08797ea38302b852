//! Shows a run second by second.

use std::fmt::Write as _;

use crate::journal::Call;
use crate::rules::Observed;

pub(crate) fn describe(observed: &Observed<'_>) -> String {
    let mut text = String::from("second, busy, operations | each stream: sent, failed, slowest answer | problems\n");
    let streams = observed.scenario.streams().len();
    let mut calls = observed.records.calls.as_slice();
    for (second, usage) in (0..).zip(&observed.usage) {
        write!(text, "{second:3} {:4} ms {:4}", usage.busy.as_millis(), usage.operations).unwrap();
        let sent = calls.split_off(..calls.partition_point(|call| call.sent.as_secs() <= second)).unwrap();
        for stream in 0..streams {
            let of_stream = || sent.iter().filter(|call| call.stream == stream);
            let failed = of_stream().filter_map(Call::error).count();
            let latencies = of_stream().filter_map(|call| Some(call.answer.as_ref()?.at - call.sent));
            let slowest = latencies.max().unwrap_or_default().as_millis();
            write!(text, " | {:3} {failed:3} {slowest:5}", of_stream().count()).unwrap();
        }
        let mut reports = observed.records.reports.iter().filter(|report| report.at.as_secs() == second);
        let conditions = reports.clone().flat_map(|report| &report.problems).filter_map(|it| it["condition"].as_str());
        writeln!(text, " | {}", Vec::from_iter(conditions).join(" ")).unwrap();
        if let Some(overload) = reports.find_map(|report| report.problem("overloaded")) {
            writeln!(text, "    {}", overload["effect"]).unwrap();
        }
    }
    text
}
