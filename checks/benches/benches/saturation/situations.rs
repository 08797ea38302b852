//! Situations of overload. Except in [`cpu`], the database is slowed to 100 keyed changes per second.

mod background;
mod calls;
mod cpu;
mod postgres;
mod sqlite;
mod worker;

use std::time::Duration;

use gristmill_benches::{setting, wanted};

use crate::account::Form;
use crate::isolated;

/// The cost of each written row. A keyed change writes two: the state and the reply.
const ROW_TIME: Duration = Duration::from_millis(5);

pub(crate) fn run() {
    for multiple in [2.0, 10.0] {
        for form in Form::ALL {
            let name = format!("postgres {multiple}x {form}");
            situation(&name, async |case| calls::on_postgres(case, form, multiple).await);
        }
        for form in [Form::Keyed, Form::Atomic] {
            let name = format!("sqlite {multiple}x {form}");
            situation(&name, async |case| calls::on_sqlite(case, form, multiple).await);
        }
        for method in cpu::Method::ALL {
            let name = format!("cpu {multiple}x {method}");
            situation(&name, async |case| cpu::short_of_cpu(case, method, multiple).await);
        }
    }
    situation("recovery", calls::recovery);
    situation("slow commits", calls::slow_commits);
    situation("slow standby", calls::slow_standby);
    situation("beside jobs", background::beside_jobs);
    situation("beside topic", background::beside_topic);
    situation("beside flush", background::beside_flush);
    situation("behind backlog", background::behind_backlog);
    situation("waiting jobs", background::waiting_jobs);
}

fn situation(name: &str, measure: impl AsyncFnOnce(&str)) {
    let case = format!("situation: {name}");
    if wanted(&case) {
        isolated(measure(&case));
    }
}

fn accounts() -> i64 {
    setting("GRAINS", 1_000).try_into().unwrap()
}
