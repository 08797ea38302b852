//! Each rule, with a case that it reports and one that it just does not.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use gristmill::report::internal::{
    AdmissionQueue, BETWEEN_STEPS, Binding, BrokenLink, CountedCalls, Diagnostics, Group, HotGrain, Increase,
    LossMetric, LossProblem, MethodCalls, OperationsReport, QueueGroup, RunningCall, Status, TopicBacklog, Withdrawal,
    event_text,
};
use gristmill::report::{CallCounts, Failure, NodeReport, Note, Outcome, ReportError, Sighting};
use gristmill::{ClusterIdentity, Member, Topology, TopologyVersion, Unhealthy};
use prost::Message as _;
use prost::encoding::{string, uint64};

use crate::document::cluster;
use crate::view::{ClusterView, MINUTE, Node, Outage};

const NOW: u64 = 1_000 * MINUTE;
const STORAGE_KIND: &str = "gristmill/watcher";
const WITNESS_KIND: &str = "gristmill/witness";
const DRAINED_KIND: &str = "gristmill/drained";

/// A healthy cluster, until a case changes it. Member 0 is the oldest, and has the address `m0:1`.
struct Cluster(ClusterView);

impl Cluster {
    fn new(members: usize, kinds: &[&str]) -> Self {
        let mut view = ClusterView::default();
        let member = |number: usize| {
            let id = format!("{:032x}", number + 1).parse().unwrap();
            Member::new(id, format!("m{number}:1"), kinds.iter().map(|kind| (*kind).into()))
        };
        let members = Vec::from_iter((0..members).map(member));
        for member in &members {
            let mut diagnostics = Diagnostics { window: 10_000, has_metrics: true, ..Diagnostics::default() };
            diagnostics.needs_majority = true;
            diagnostics.durable_calls.slots = CountedCalls::ALL_SLOTS;
            diagnostics.storage.get_or_insert_default().reads.recent = counts(1_000, 0);
            let node = view.nodes.entry(member.address.to_string()).or_default();
            node.id = member.id.to_string();
            node.is_polled = true;
            node.polled_at = NOW;
            node.report.at = NOW;
            node.report.diagnostics = Some(diagnostics.into());
        }
        view.at = NOW;
        view.seen_by = "m0:1".into();
        view.topology = Arc::new(Topology::new(TopologyVersion::default(), members, Vec::new()));
        Self(view)
    }

    fn node(&mut self, number: usize) -> &mut Node {
        self.0.nodes.get_mut(&format!("m{number}:1")).unwrap()
    }

    fn report(&mut self) -> &mut NodeReport {
        &mut self.node(0).report
    }

    fn diagnostics(&mut self) -> &mut Diagnostics {
        self.report().diagnostics.as_mut().unwrap()
    }

    fn writes(&mut self) -> &mut OperationsReport {
        &mut self.diagnostics().storage.as_mut().unwrap().writes
    }

    fn shed_payments(&mut self, overloaded_since: Option<u64>) {
        let admission = self.diagnostics().admission.get_or_insert_default();
        admission.overloaded_since = overloaded_since;
        let kind = "account".into();
        let method = "pay".into();
        admission.queues.push(AdmissionQueue {
            kind,
            method,
            is_background: false,
            in_flight: 60,
            waiting: 25,
            is_shedding: true,
        });
    }

    fn silence(&mut self, number: usize) {
        self.node(number).unresponsive =
            Some(Outage { since: NOW, error: ReportError::Unanswered("timed out".into()) });
    }

    fn log(&mut self, about: &str, text: &str, at: u64) {
        let mut note = Note::default();
        note.about = about.into();
        note.text = text.into();
        note.at = at;
        self.0.events.add("m0:1", 1, note);
    }

    fn serve(&mut self, number: usize, version: &str, calls: CallCounts) {
        let report = &mut self.node(number).report;
        report.version = version.into();
        let method = MethodCalls { kind: "account".into(), method: "pay".into(), calls };
        report.diagnostics.as_mut().unwrap().methods.push(method);
    }

    fn run(&mut self, milliseconds: u64, step: Option<&str>, is_read: bool) {
        let grain = account("alice");
        let method = "pay".into();
        let step = step.map(String::from);
        self.diagnostics().running.push(RunningCall { grain, method, step, milliseconds, is_read });
    }

    fn group(&mut self, status: Status, grain: ClusterIdentity, count: u64, waited: u64) -> &mut Group {
        let mut group = Group::default();
        group.set_status(status);
        group.method = grain.identity.clone();
        group.grain = grain;
        group.count = count;
        group.waited = waited;
        group.since = NOW - waited;
        let groups = &mut self.diagnostics().durable_calls.summary.groups;
        groups.push(group);
        groups.last_mut().unwrap()
    }

    fn backlog(&mut self, name: &str, count: u64) {
        self.group(Status::Waiting, account(name), count, 0);
        let backlogs = &mut self.diagnostics().durable_calls.summary.backlogs;
        backlogs.insert(0, Default::default());
        backlogs[0].grain = account(name);
        backlogs[0].count = count;
        backlogs[0].since = NOW;
    }

    fn topic(&mut self, name: &str, waited: u64) {
        let backlog = TopicBacklog {
            topic: "orders".into(),
            subscriber: account(name),
            method: "placed".into(),
            count: 500,
            since: NOW - waited,
            waited,
        };
        self.diagnostics().durable_calls.summary.topics.push(backlog);
    }

    fn fail(&mut self, name: &str, method: &str, outcome: Outcome) {
        let mut failure = Failure::default();
        failure.grain = account(name);
        failure.method = method.into();
        failure.set_outcome(outcome);
        failure.since = NOW;
        failure.at = NOW;
        self.report().failures.push(failure);
    }

    /// The condition of each problem, followed by those of its consequences.
    fn rows(&self) -> Vec<String> {
        let row = |it: &serde_json::Value| {
            let all = [it].into_iter().chain(it["consequences"].as_array().unwrap());
            Vec::from_iter(all.map(|it| it["condition"].as_str().unwrap())).join(" ")
        };
        let problems = cluster("shop", &self.0)["problems"].take();
        problems.as_array().unwrap().iter().filter(|it| it["is_consequence"] == false).map(row).collect()
    }

    /// One line for each problem, and for what is unchecked.
    fn findings(&self) -> Vec<String> {
        let document = cluster("shop", &self.0);
        let line = |it: &serde_json::Value| {
            ["condition", "who", "text", "effect"].map(|at| it[at].as_str().unwrap()).join(" ")
        };
        let unchecked = document["unchecked"].as_array().unwrap().iter().map(|it| format!("unchecked {it}"));
        let lines = Vec::from_iter(document["problems"].as_array().unwrap().iter().map(line).chain(unchecked));
        assert_eq!(document["headline"] == "The cluster is healthy.", lines.is_empty(), "{lines:?}");
        lines
    }
}

fn account(name: &str) -> ClusterIdentity {
    ClusterIdentity::new("account", name)
}

fn counts(succeeded: u64, failed: u64) -> CallCounts {
    let mut outcomes = [0; Outcome::ALL.len()];
    let mut bytes = Vec::new();
    outcomes[Outcome::Ok as usize] = succeeded;
    outcomes[Outcome::Failed as usize] = failed;
    uint64::encode_packed(1, &outcomes, &mut bytes);
    CallCounts::decode(&*bytes).unwrap()
}

fn dead(address: &str) -> Sighting {
    let mut bytes = Vec::new();
    string::encode(2, &address.into(), &mut bytes);
    string::encode(3, &"dead".into(), &mut bytes);
    Sighting::decode(&*bytes).unwrap()
}

/// Records the conditions that the cases have reported.
#[derive(Default)]
struct Cases(BTreeSet<String>);

impl Cases {
    /// Each expected finding is its condition, and a part of its text.
    #[track_caller]
    fn check_in(&mut self, mut cluster: Cluster, expected: &[(&str, &str)], change: impl FnOnce(&mut Cluster)) {
        change(&mut cluster);
        let found = cluster.findings();
        let matches = |(line, (condition, part)): (&String, &(&str, &str))| {
            line.starts_with(&format!("{condition} ")) && line.contains(part)
        };
        assert!(found.len() == expected.len() && found.iter().zip(expected).all(matches), "{found:#?}");
        self.0.extend(expected.iter().map(|(condition, _)| String::from(*condition)));
    }

    #[track_caller]
    fn check(&mut self, expected: &[(&str, &str)], change: impl FnOnce(&mut Cluster)) {
        self.check_in(Cluster::new(2, &["account", STORAGE_KIND]), expected, change);
    }

    fn storage(&mut self) {
        self.check(&[], |it| it.writes().recent = counts(10, 2));
        self.check(&[], |it| it.writes().recent = counts(400, 3));
        self.check(&[("storage_failing", "0 % of reads and 5 % of writes")], |it| it.writes().recent = counts(57, 3));
        self.check(&[], |it| it.shed_payments(None));
        let shed = "have not run. Most of the work is from account pay: 60 in flight, 25 waiting.";
        self.check(&[("overloaded", shed)], |it| it.shed_payments(Some(NOW)));
        let recent = "some did in the last 15 s. Most of the work is from (upkeep) in the background: 1 in flight";
        self.check(&[("overloaded", recent)], |it| {
            let admission = it.diagnostics().admission.get_or_insert_default();
            admission.overloaded_since = Some(NOW);
            let method = "(upkeep)".into();
            admission.queues.push(AdmissionQueue { method, is_background: true, in_flight: 1, ..Default::default() });
        });
        self.check(&[("cpu_overloaded", "have not run. Most of its work is from account pay: ")], |it| {
            it.diagnostics().short_of_cpu_since = Some(NOW);
            it.diagnostics().methods =
                vec![MethodCalls { kind: "account".into(), method: "pay".into(), calls: counts(9, 0) }];
        });
        self.check(&[("storage_slow", "affects only m0:1")], |it| it.writes().slow_since = Some(NOW));
        self.check(&[("storage_down", "does not complete writes")], |it| it.writes().down_since = Some(NOW));
    }

    fn members(&mut self) {
        let with_witness = || Cluster::new(2, &["account", STORAGE_KIND, WITNESS_KIND]);
        self.check(&[("not_responding", "activate on m0:1, the only member left")], |it| it.silence(1));
        self.check(&[("not_responding", "are not a majority")], |it| it.silence(0));
        self.check_in(Cluster::new(3, &["account"]), &[("not_responding", "the 2 other members")], |it| it.silence(0));
        self.check_in(with_witness(), &[("not_responding", "activate on m1:1")], |it| it.silence(0));
        self.check_in(with_witness(), &[("storage_down", ""), ("not_responding", "witness is unavailable")], |it| {
            it.silence(1);
            it.writes().down_since = Some(NOW);
        });
        self.check_in(Cluster::new(1, &[DRAINED_KIND]), &[("no_hosts", "All calls fail")], |_| {});
        self.check(&[("dead", "m9:1 is dead")], |it| it.report().sightings.push(dead("m9:1")));

        let alone = || Cluster::new(1, &["account"]);
        self.check_in(alone(), &[("last_member", "m9:1 has died")], |it| it.log("m9:1", event_text::DEAD, 30_001));
        self.check_in(alone(), &[], |it| it.log("m9:1", event_text::DEAD, 30_000));
        self.check_in(alone(), &[], |it| {
            it.log("m9:1", event_text::DEAD, 30_001);
            it.log("m8:1", event_text::JOINED, 90_000);
        });
        self.check(&[], |it| it.log("m9:1", event_text::DEAD, 30_001));

        self.check(&[("isolated", "no route")], |it| it.report().isolated = Some("no route".into()));
        self.check(&[("configuration", "fsync is off")], |it| it.report().warnings.push("fsync is off".into()));
        for (has_broken_link, reason, text) in
            [(false, "wrong password", "as member m7:1"), (true, "m8:1", "with m8:1")]
        {
            self.check(&[("withdrawn", text)], |it| {
                let withdrawal =
                    Withdrawal { address: "m7:1".into(), since: NOW, reason: reason.into(), has_broken_link };
                it.report().warnings.push(Unhealthy::Withdrawn(withdrawal.explanation()).to_string());
                it.diagnostics().withdrawal = Some(withdrawal);
            });
        }
        for (relay, expected) in [(Some("m7:1"), &[("broken_link", "cannot reach m8:1")][..]), (None, &[])] {
            self.check(expected, |it| {
                let link = BrokenLink {
                    peer: "m8:1".into(),
                    since: NOW,
                    error: "no route".into(),
                    relay: relay.map(Into::into),
                };
                it.report().warnings.push(link.to_string());
                it.diagnostics().broken_links.push(link);
            });
        }
        self.check(&[("handover", "2 grains")], |it| it.report().held = 2);
        for (pause, ago, expected) in [(1_000, 0, &[("stalled", "1.0 s")][..]), (999, 0, &[]), (1_000, 30_000, &[])] {
            self.check(expected, |it| {
                it.report().pauses.last = pause;
                it.report().pauses.at = NOW - ago;
            });
        }
    }

    fn grains(&mut self) {
        self.check(&[], |it| it.run(29_999, None, false));
        self.check(&[("stuck", "pay for 30 s Its other changes wait")], |it| it.run(30_000, None, false));
        self.check(&[("stuck", "other calls do not wait")], |it| it.run(30_000, None, true));
        self.check(&[("stuck", "outside the steps of its job")], |it| it.run(10 * MINUTE, Some(BETWEEN_STEPS), false));
        self.check(&[], |it| it.run(10 * MINUTE - 1, Some("quote"), false));
        self.check(&[("stuck", "step quote of its job pay for 10 min")], |it| {
            it.run(10 * MINUTE, Some("quote"), false)
        });

        for (failed, expected) in [(0, &[("version_fails", "m1:1 fails 50 %")][..]), (10, &[])] {
            self.check(expected, |it| {
                it.serve(0, "1.0", counts(100, failed));
                it.serve(1, "2.0", counts(50, 50));
            });
        }
        self.check(&[("kind_fails", "fails 1 %")], |it| {
            drop(it.report().calls.insert("account".into(), counts(99, 1)))
        });
        for (ago, expected) in [(29_999, &[("recent_errors", "account/alice")][..]), (30_000, &[])] {
            let mut failure = Failure::default();
            failure.grain = account("alice");
            failure.at = NOW - ago;
            self.check(expected, |it| it.report().failures.push(failure));
        }
        self.check(&[("job_diverged", "6 jobs rent")], |it| {
            let mut entry = Failure::default();
            entry.grain = account("alice");
            entry.method = "rent".into();
            entry.times = 3;
            it.diagnostics().diverged_jobs = vec![entry; 2];
        });
        for (age, expected) in [(MINUTE + 1, &[("state_unsaved", "write-behind changes")][..]), (MINUTE, &[])] {
            self.check(expected, |it| it.diagnostics().unsaved_since = Some(NOW - age));
        }
        self.check(&[("ticks_missed", "step of account/alice ran 1 of 3 ticks, on m0:1")], |it| {
            let mut entry = Failure::default();
            entry.grain = account("alice");
            entry.method = "step".into();
            entry.text = "ran 1 of 3 ticks".into();
            it.diagnostics().lagging_timers = vec![entry; 2];
        });
        self.check(&[("memory_exceeded", "cannot meet")], |it| {
            it.diagnostics().memory.get_or_insert_default().exceeded_since = Some(NOW);
        });
        self.check(&[("memory_thrashing", "the same grains")], |it| {
            it.diagnostics().memory.get_or_insert_default().thrashing_since = Some(NOW);
        });
        for (kind, command) in [
            ("order", "`gristmill erase-all --whole-kind order`"),
            ("-a b", "`gristmill erase-all --whole-kind -- '-a b'`"),
        ] {
            self.check(&[("unhosted_kind", command)], |it| {
                it.diagnostics().unhosted_kinds.insert(kind.into(), NOW - 5 * MINUTE);
            });
        }
        let hot = &[("hot_grain", "100 calls per second")][..];
        for (calls, all, grains, expected) in
            [(1_000, 1_300, 2, hot), (999, 999, 2, &[]), (1_000, 1_400, 2, &[]), (1_000, 1_000, 1, &[])]
        {
            self.check(expected, |it| {
                it.serve(0, "", counts(all, 0));
                it.report().grains.insert("account".into(), grains);
                it.diagnostics().hottest.push(HotGrain { grain: account("alice"), calls });
            });
        }
    }

    fn errors_and_losses(&mut self) {
        self.check(&[("unhandled_errors", "account has had 6 errors")], |it| {
            let mut entry = Failure::default();
            entry.grain = account("alice");
            entry.times = 3;
            it.diagnostics().unhandled_errors = vec![entry; 2];
        });
        let two = Some(Increase { count: 2, since: NOW });
        self.check(&[("state_lost", "2 grains")], |it| it.diagnostics().lost_unsaved_states = two);
        self.check(&[("moved_state_lost", "2 moving grains")], |it| it.diagnostics().lost_moved_states = two);
        self.check(&[("deactivation_failed", "2 grains")], |it| it.diagnostics().failed_deactivations = two);
        self.check(&[("messages_lost", "2 one-way messages")], |it| it.diagnostics().lost_messages = two);
        self.check(&[("topic_messages_missed", "2 topic messages")], |it| it.diagnostics().missed_topic_messages = two);
    }

    fn durable_calls(&mut self) {
        let refused = |it: &mut Cluster, grain| it.group(Status::Refused, grain, 140, 0).error = "closed".into();
        self.check(&[("dead_letters", "account has 140 dead letters")], |it| refused(it, account("alice")));
        self.check(&[("dead_letters", "140 dead letters of other kinds")], |it| {
            refused(it, ClusterIdentity::default())
        });
        let failing = &[("failing_calls", "1 failing durable call")][..];
        for (attempts, waited, expected) in [(2, 29_999, &[][..]), (3, 0, failing), (1, 30_000, failing)] {
            self.check(expected, |it| it.group(Status::Failing, account("alice"), 1, waited).attempts = attempts);
        }

        let blocked = &[("blocked_queues", "account has 2 blocked queues with 30 queued jobs")][..];
        for (binding, expected) in [(Binding::Rate, &[][..]), (Binding::Crashed, blocked)] {
            let mut queues = QueueGroup { kind: "account".into(), queues: 2, length: 30, ..QueueGroup::default() };
            queues.set_binding(binding);
            self.check(expected, |it| it.diagnostics().durable_calls.summary.queues.push(queues));
        }

        self.check(&[], |it| it.topic("alice", 29_999));
        self.check(&[("topic_backlog", "500 messages behind the topic orders")], |it| it.topic("alice", 30_000));

        self.check(&[], |it| it.backlog("alice", 999));
        self.check(&[("backlog", "account/alice has a backlog of 1,000")], |it| it.backlog("alice", 1_000));
        for (is_read, ending) in [(false, "shrinks. The grain has been running pay"), (true, "shrinks.")] {
            let mut cluster = Cluster::new(1, &["account", STORAGE_KIND]);
            cluster.backlog("alice", 1_000);
            cluster.run(5_000, None, is_read);
            assert!(cluster.findings()[0].trim_end_matches(" for 5 s.").ends_with(ending));
        }
        self.check(&[("delayed_calls", "account has 5,000 waiting")], |it| {
            for name in ["a", "b", "c", "d", "e"] {
                it.backlog(name, 1_000);
            }
        });
        for (waited, expected) in [(29_999, &[][..]), (30_000, &[("delayed_calls", "No member hosts this kind")])] {
            self.check(expected, |it| it.group(Status::Waiting, ("cart", "a").into(), 1, waited).attempts = 0);
        }
        for (counted, expected) in [(0, &[][..]), (MINUTE, &[("delayed_calls", "has delayed durable calls")])] {
            self.check(expected, |it| {
                it.report().stored_calls_wait = MINUTE;
                it.diagnostics().durable_calls.at = Some(NOW - counted);
            });
        }
    }
}

#[test]
fn each_documented_condition_is_reported_at_its_threshold() {
    let mut cases = Cases::default();
    cases.storage();
    cases.members();
    cases.grains();
    cases.errors_and_losses();
    cases.durable_calls();

    let read =
        |path| std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(path)).unwrap();
    let manual = read("admin.md");
    let alerts = read("operations/alerts.yml");
    let rows = manual.lines().skip_while(|line| !line.starts_with("| condition |")).skip(2);
    let rows = rows.take_while(|line| !line.is_empty()).map(|line| Vec::from_iter(line.split(" | ")));
    let documented = rows.map(|row| {
        let alert = row[2].trim_matches('`');
        assert!(alert == "none" || alerts.contains(&format!("alert: {alert}\n")), "{row:?}");
        row[0].trim_matches(['|', ' ', '`']).to_owned()
    });
    assert_eq!(documented.collect::<BTreeSet<_>>(), cases.0);

    for metric in LossMetric::ALL {
        let name = format!("gristmill_{}_total", metric.name());
        assert!(manual.contains(&name), "{name}");
        let Some(LossProblem { condition, alert, .. }) = metric.problem() else { continue };
        assert!(manual.contains(&format!("| `{condition}` | `warn` | `{alert}` |")), "{condition}");
        assert!(alerts.contains(&format!("alert: {alert}\n        expr: increase({name}[")), "{alert}");
        assert!(alerts.contains(&format!("(gristmill_departed_{}) > 0", metric.name())), "{alert}");
    }
}

#[test]
fn cluster_is_healthy_only_if_everything_was_checked() {
    let mut cases = Cases::default();
    cases.check(&[], |it| it.diagnostics().durable_calls.at = Some(NOW - 5 * MINUTE));
    cases
        .check(&[("unchecked", "last counted 6 min")], |it| it.diagnostics().durable_calls.at = Some(NOW - 6 * MINUTE));
    cases.check(&[("unchecked", "older version")], |it| it.report().diagnostics = None);
    cases.check(&[("unchecked", "metrics disabled")], |it| it.diagnostics().has_metrics = false);
    let alone = || Cluster::new(1, &["account", STORAGE_KIND]);
    cases.check_in(alone(), &[("unchecked", "not all been counted")], |it| it.diagnostics().durable_calls.slots = 1);
    cases.check_in(alone(), &[("unchecked", "No member has read")], |it| {
        it.diagnostics().storage = Some(Default::default());
    });
}

#[test]
fn one_call_is_described_in_the_singular() {
    let mut cases = Cases::default();
    cases.check(&[("dead_letters", "1 dead letter A dead letter does not run")], |it| {
        it.group(Status::Refused, account("alice"), 1, 0).error = "closed".into();
    });
    for (calls, text) in [(1, "It has failed 3 times, and is"), (2, "They have failed up to 3 times, and are")] {
        cases.check(&[("failing_calls", text)], |it| {
            it.group(Status::Failing, account("alice"), calls, 0).attempts = 3;
        });
    }
}

#[test]
fn failing_handler_explains_only_its_own_errors() {
    let mut shop = Cluster::new(1, &["account", STORAGE_KIND]);
    shop.group(Status::Failing, account("alice"), 9, MINUTE).method = "placed".into();
    shop.topic("bob", MINUTE);
    shop.fail("carol", "placed", Outcome::Failed);
    shop.report().calls.insert("account".into(), counts(1, 1));
    assert_eq!(shop.rows(), ["failing_calls topic_backlog kind_fails"]);
    assert_eq!(cluster("shop", &shop.0)["level"], "bad");

    shop.fail("carol", "close", Outcome::Failed);
    shop.backlog("dave", 1_000);
    assert_eq!(shop.rows(), ["kind_fails", "failing_calls topic_backlog", "backlog"]);
}

#[test]
fn stuck_change_explains_what_waits_for_its_grain() {
    let merged = &["stuck backlog topic_backlog recent_errors"][..];
    for (is_read, expected) in [(false, merged), (true, &["stuck", "backlog topic_backlog", "recent_errors"])] {
        let mut shop = Cluster::new(1, &["account", STORAGE_KIND]);
        shop.run(MINUTE, None, is_read);
        shop.backlog("alice", 1_000);
        shop.topic("alice", MINUTE);
        shop.fail("alice", "close", Outcome::DeadlineExceeded);
        assert_eq!(shop.rows(), expected);
    }
}

#[test]
fn step_that_hangs_in_many_grains_is_one_problem() {
    let mut shop = Cluster::new(1, &["account", STORAGE_KIND]);
    for _ in 0..3 {
        shop.run(10 * MINUTE, Some("quote"), false);
    }
    shop.diagnostics().running[1].grain = account("bob");
    shop.diagnostics().running[2].method = "close".into();
    assert_eq!(shop.rows(), ["stuck stuck", "stuck"]);
}

#[test]
fn kind_that_cannot_run_is_one_problem() {
    let with_backlogs = |kind| {
        let mut shop = Cluster::new(1, &[kind, STORAGE_KIND]);
        shop.backlog("alice", 1_000);
        shop.backlog("bob", 1_000);
        shop.topic("carol", MINUTE);
        shop
    };
    assert_eq!(with_backlogs("cart").rows(), ["backlog backlog topic_backlog"]);

    let mut shop = with_backlogs("cart");
    shop.diagnostics().unhosted_kinds.insert("account".into(), NOW - 5 * MINUTE);
    assert_eq!(shop.rows(), ["unhosted_kind backlog backlog topic_backlog"]);

    let mut shop = with_backlogs("account");
    assert_eq!(shop.rows(), ["backlog", "backlog", "topic_backlog"]);
    shop.fail("bob", "", Outcome::NotDelivered);
    assert_eq!(shop.rows(), ["backlog backlog topic_backlog recent_errors"]);
    assert!(shop.findings()[0].contains("account/bob cannot activate"));
}

#[test]
fn outage_explains_only_what_began_with_it() {
    let mut shop = Cluster::new(1, &["account", STORAGE_KIND]);
    shop.writes().down_since = Some(NOW - MINUTE);
    shop.group(Status::Failing, account("bob"), 1, 2 * MINUTE);
    shop.backlog("alice", 1_000);
    shop.fail("carol", "pay", Outcome::Failed);
    shop.report().warnings.push("the witness is unavailable".into());
    shop.diagnostics().lacks_witness = true;
    assert_eq!(shop.rows(), ["storage_down backlog recent_errors configuration", "failing_calls"]);

    shop.report().warnings.push("fsync is off".into());
    assert_eq!(shop.rows(), ["storage_down backlog recent_errors", "failing_calls", "configuration"]);
}
