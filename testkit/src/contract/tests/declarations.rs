//! Topics, metadata keys, steps and constraints, from the macro and from a [`ContractCheck`].

use gristmill::Collection;
use gristmill::calls::MetadataKey;
use gristmill::durable::{Job, JobLimit};
use gristmill::pubsub::Topic;

use super::recording::Scratch;
use super::*;
use crate::contract::coverage::not_covered;
use crate::contract::{Describer, verify};

#[derive(Serialize, Deserialize)]
struct NoSchema;

macro_rules! version {
    ($grain:ident, $line:ident, $name:literal, $max:literal $(, #[$attribute:meta])?) => {
        types! {
            #[derive(Default, Clone)] pub(super) struct $grain;
            #[serde(tag = "t")] pub(super) enum $line { Item { #[schemars(range(max = $max))] count: u32 } }
        }

        #[gristmill::grain(contract, kind = "g")]
        impl $grain {
            const TOPIC: Topic<Of<u8>> = Topic::durable($name);
            const KEY: MetadataKey<u8> = MetadataKey::new($name);
            const OPAQUE: Topic<NoSchema> = Topic::durable("opaque");

            pub(super) fn order(&mut self, _lines: Vec<$line>) {}

            $(#[$attribute])?
            fn internal(&mut self, _line: $line) {}

            async fn work(job: &Job<Self>) {
                tokio::join!(job.update::<()>($name, |_, _| ()), job.sleep("wait", std::time::Duration::ZERO));
            }
        }
    };
}

version!(Old, OldLine, "a", 10);
version!(New, NewLine, "b", 5, #[call(self_only)]);

fn version(check: ContractCheck) -> Version {
    check.describer.version.reproducible()
}

#[test]
fn the_block_declares_names_and_constraints() {
    let old = version(ContractCheck::of::<Old>());
    let new = version(ContractCheck::of::<New>());
    let expected = [
        "G::internal: now `self_only`",
        "G topic `a`: removed or renamed",
        "G metadata `a`: renamed to `b`",
        "G::work step `a`: renamed to `b`",
        "G::order(lines)[]::Item.count: `maximum` is now 5",
    ];
    assert_findings(&[&old, &new], &expected);
    assert_findings(&[&new, &old], &["G topic `b`: renamed", "G metadata `b`: renamed", "G::work step `b`: renamed"]);
}

#[test]
fn details_are_not_compared_with_a_version_of_0_1_2() {
    let released = Describer::of::<New>(None).version.reproducible();
    assert_eq!(Vec::from_iter(released.types.0.keys()), ["New", "NewLine"]);
    assert_findings(&[&released, &version(ContractCheck::of::<New>())], &[]);
}

#[test]
fn a_test_adds_what_the_block_does_not_declare() {
    fn with<T: Described + Send + 'static>(topic: &Topic<T>) -> Version {
        let check = ContractCheck::of::<Old>().topic(topic).metadata(MetadataKey::<T>::new("k"));
        version(check.collection(Collection::<u8, T>::new("c")).step::<T>("work", "a"))
    }
    let narrow = with::<u8>(&Topic::durable("t"));
    let wide = with::<u16>(&Topic::durable("t"));
    let expected = ["G[c]: u16", "G topic `t`: u16", "G metadata `k`: u16", "G::work step `a`: u16"];
    assert_findings(&[&wide, &narrow], &expected);
    assert_findings(&[&narrow, &wide], &expected);
    assert_findings(&[&narrow, &with::<u8>(&Topic::at_most_once("t"))], &["G topic `t`: no longer durable"]);
    assert_findings(&[&version(ContractCheck::of::<Old>()), &narrow], &[]);
}

#[test]
fn types_that_the_block_does_not_show_are_listed() {
    let gaps = not_covered(&ContractCheck::of::<Old>().step::<()>("work", "wait").describer.version);
    assert!(gaps[0].starts_with("Self::work step `a`: its result"), "{gaps:?}");
    assert!(gaps[1].contains("NoSchema>`: derive `JsonSchema`"), "{gaps:?}");
}

#[test]
fn a_step_may_be_renamed_if_its_result_has_another_type() {
    fn with<T: Described>(name: &str) -> Version {
        version(ContractCheck::of::<Old>().step::<T>("work", name))
    }
    let old = with::<u8>("pay");
    assert_findings(&[&old, &with::<String>("pay-2")], &[]);
    assert_findings(&[&old, &with::<u16>("pay-2")], &[]);
    assert_findings(&[&old, &with::<u8>("pay-2")], &["G::work step `pay`: renamed to `pay-2`"]);
}

#[test]
fn an_added_step_passes_with_a_note_on_patches() {
    let file = Scratch::new("added-step");
    let new = || version(ContractCheck::of::<Old>().step::<()>("work", "warn"));
    verify("G", version(ContractCheck::of::<Old>()), &file.0, "record").unwrap();
    let message = verify("G", new(), &file.0, "").unwrap_err();
    for part in ["has a compatible change", "`G::work` has gained `warn`.", "job.patched"] {
        assert!(message.contains(part), "{message}");
    }
    verify("G", new(), &file.0, "record").unwrap();
    verify("G", new(), &file.0, "").unwrap();
}

macro_rules! mailer {
    ($grain:ident, $queue:ty) => {
        types! { #[derive(Default, Clone)] pub(super) struct $grain; }

        #[gristmill::grain(contract, kind = "g")]
        impl $grain {
            #[call(job_limit)]
            fn limit(&self, _queue: Option<$queue>) -> JobLimit {
                JobLimit::new()
            }
        }
    };
}

types! {
    pub(super) enum Plan { Free }
    pub(super) enum MorePlans { Free, Paid }
}
mailer!(ByName, String);
mailer!(ByPlan, (String, Plan));
mailer!(ByMorePlans, (String, MorePlans));
mailer!(ByOpaqueName, NoSchema);

#[test]
fn the_names_of_queues_must_keep_their_text() {
    let by_plan = version(ContractCheck::of::<ByPlan>());
    let by_more_plans = version(ContractCheck::of::<ByMorePlans>());
    assert_findings(&[&version(ContractCheck::of::<ByName>()), &by_plan], &["G queues: their stored jobs would stop"]);
    assert_findings(&[&by_more_plans, &by_plan], &["G queues: their stored jobs would stop"]);
    assert_findings(&[&by_plan, &by_more_plans], &[]);

    let gaps = not_covered(&ContractCheck::of::<ByOpaqueName>().describer.version);
    assert!(gaps[0].contains("NoSchema>`: derive `JsonSchema`"), "{gaps:?}");
}

#[test]
fn a_file_of_0_1_5_passes_without_the_names_of_queues() {
    let file = Scratch::new("queues");
    let by_plan = || version(ContractCheck::of::<ByPlan>());
    verify("G", by_plan().without_queues(), &file.0, "record").unwrap();
    assert!(!file.text().contains("Free"));
    verify("G", by_plan(), &file.0, "").unwrap();

    verify("G", by_plan(), &file.0, "record").unwrap();
    let error = verify("G", version(ContractCheck::of::<ByName>()), &file.0, "").unwrap_err();
    assert!(error.contains("breaks its contract"), "{error}");
}
