//! Reports and operator commands.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::report::{
    self, Activation, CallCounts, Failure, FormerOwner, GrainReport, Level, Minute, NodeReport, Note, Outcome, Pauses,
    ReportError, Sighting, Stored, StoredCall, Subject, Wanted,
};
use gristmill::{
    Address, ClusterContext, ClusterEvent, ClusterIdentity, DrainPlan, InvalidIdentity, MemberId, MemberStatus,
    Operation, Operator, OperatorError, Reminder, Returned,
};

use crate::turns::{Teller, wallets};
use crate::typed;

#[tokio::test(start_paused = true)]
async fn reports_show_calls_and_activations() {
    let cluster = wallets().await;
    let context = cluster.member(0).context();
    Teller::new(context, "alice").pay_later("bob".into()).await.unwrap();
    Teller::new(context, "closed").deposit(1).await.unwrap_err();
    let node: NodeReport = context.report(Wanted::default()).await;
    let calls = &node.calls["wallet"];
    assert_eq!((calls.of(Outcome::Ok), calls.of(Outcome::Refused), calls.total(), calls.failures()), (1, 1, 2, 0));
    let grain: GrainReport = context.grain_report(("wallet", "alice")).await.unwrap();
    assert!(grain.activation.is_some());
    let [call] = &grain.stored.calls[..] else { panic!("{grain:?}") };
    assert_eq!((&call.grain, &*call.method), (&ClusterIdentity::new("wallet", "bob"), "deposit"));
    assert_eq!(context.grain_report(("none", "a")).await, Err(ReportError::UnknownKind("none".into())));
}

#[tokio::test(start_paused = true)]
async fn operator_drains_a_member_and_lets_it_host_again() {
    let mut cluster = wallets().await;
    let context = cluster.member(0).context().clone();
    let operator: Operator = context.operator("oncall").reason("repair").grace(Duration::from_secs(5));
    assert!(matches!(operator.plan_drain(context.id()).await, Err(OperatorError::LastHost { .. })));
    let second = cluster.add_member().await;
    cluster.eventually("the members agree", |cluster| cluster.all_agree()).await;
    cluster.settled().await;
    let drained: Returned = operator.drain(cluster.member(second).id()).await.unwrap();
    assert!(report::is_drained(context.topology().member(drained.id).unwrap()));
    let is_drain = |event: &ClusterEvent| match event {
        ClusterEvent::Ordered { operation: Operation::Drain, user, reason, .. } => {
            user == "oncall" && reason == "repair"
        }
        _ => false,
    };
    cluster.eventually("the command is logged", |cluster| cluster.member(second).saw(is_drain)).await;
    cluster.settled().await;
    let back: Returned = operator.host(drained.id).await.unwrap();
    assert_eq!(report::kinds(context.topology().member(back.id).unwrap()).collect::<Vec<&str>>(), ["wallet"]);
}

#[test]
fn enumerations_keep_their_numbers() {
    use Outcome::*;
    let outcomes = [UnknownOutcome, DeadlineExceeded, NotDelivered, Overloaded, Failed, Refused, Cancelled, Sent, Ok];
    assert_eq!(outcomes.map(|outcome| outcome as i32), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert!(outcomes.iter().all(|outcome| Outcome::ALL.contains(outcome)));
    assert_eq!([Subject::Members, Subject::Grains, Subject::Operators].map(|it| it as i32), [0, 1, 2]);
    assert_eq!([Level::Info, Level::Warning, Level::Error].map(|it| it as i32), [0, 1, 2]);
}

/// Asserts the types of fields.
macro_rules! fields {
    ($($struct:ty { $($field:ident: $type:ty),* $(,)? })*) => {$(
        let _ = |value: $struct| { typed!($(value.$field => $type),*); };
    )*};
}

fn field_types() {
    fields! {
        NodeReport {
            run: u64, at: u64, since: u64, version: String, is_returning: bool, is_drained: bool,
            isolated: Option<String>, warnings: Vec<String>, grains: BTreeMap<String, u64>, held: u64,
            stored_calls_wait: u64, busy: u64, pauses: Pauses, calls: BTreeMap<String, CallCounts>,
            minutes: Vec<Minute>, failures: Vec<Failure>, notes: Vec<Note>, sightings: Vec<Sighting>, cut_off: u64,
        }
        Sighting { id: String, address: String, since: Option<u64>, why: String }
        Pauses { count: u64, total: u64, last: u64, at: u64 }
        Minute { at: u64, calls: BTreeMap<String, CallCounts> }
        Failure { grain: ClusterIdentity, method: String, text: String, times: u64, since: u64, at: u64 }
        Note { number: u64, at: u64, about: String, text: String, why: String }
        GrainReport {
            owner: String, hosts: u64, former_owner: Option<FormerOwner>, activation: Option<Activation>,
            failures: Vec<Failure>, stored: Stored,
        }
        FormerOwner { address: String, until: u64, has_gone: bool, has_died: bool }
        Activation { since: u64, epoch: u64, waiting: u64, mailbox: u64, is_busy: bool }
        Stored { reminders: Vec<Reminder>, calls: Vec<StoredCall>, error: Option<String> }
        StoredCall { grain: ClusterIdentity, method: String, due: u64, failures: u32, refusal: Option<String> }
        DrainPlan { grains: u64, takers: Vec<Address>, takes: Duration, grace: Duration }
        Returned { id: MemberId, cut_off: u64 }
        gristmill::MetricsSnapshot {
            passed_on: u64, lost_messages: u64, failed_stored_calls: u64, refused_stored_calls: u64,
            stored_calls_wait: Duration,
        }
    }
}

async fn signatures(context: ClusterContext, id: MemberId, operator: Operator, node: NodeReport, calls: CallCounts) {
    const NAME: (&str, bool, bool) = (Outcome::Ok.name(), Outcome::Ok.is_failure(), Outcome::Ok.may_have_run());
    let wanted = || Wanted::default().notes_after(1_u64).minutes_from(1_u64);
    typed! {
        context.report_of(id, wanted()).await => Result<NodeReport, ReportError>,
        context.report_through(id, id, wanted()).await => Result<NodeReport, ReportError>,
        operator.plan_drain(id).await => Result<DrainPlan, OperatorError>,
        operator.end(("kind", "name")).await => Result<(), OperatorError>,
        node.clients().next() => Option<MemberId>,
        node.sightings[0].status() => MemberStatus,
        node.failures[0].outcome() => Outcome,
        node.notes[0].subject() => Subject,
        node.notes[0].level() => Level,
        calls.of(Outcome::Ok) => u64,
        calls.time() => Duration,
        calls.buckets().next() => Option<(Option<Duration>, u64)>,
        calls.quantile(0.5_f64) => Option<Duration>,
        calls.since(&calls) => CallCounts,
    }
}

fn variants(id: MemberId, invalid: InvalidIdentity, text: fn() -> String) {
    let _ = [
        ReportError::NoMember(id),
        ReportError::InvalidIdentity(invalid),
        ReportError::OlderVersion,
        ReportError::Unanswered(text()),
    ];
    let _ = [
        OperatorError::NotReached(ReportError::OlderVersion),
        OperatorError::Leaving,
        OperatorError::LastHost { kinds: vec![text()] },
        OperatorError::NotBack(Duration::ZERO),
    ];
    let _ = [Operation::Host, Operation::End(ClusterIdentity::new("kind", "name"))];
}
