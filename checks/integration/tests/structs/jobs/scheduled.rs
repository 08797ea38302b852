//! A scheduled job replaces an equal one, whatever their queues are.

use gristmill::durable::JobLimit;
use gristmill_support::log::{capture_log, count_logged};

use super::*;
use crate::builder;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Mailer;

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, _shop: Option<String>) -> JobLimit {
        JobLimit::new()
    }

    fn remind(&mut self, turn: &Turn<Self>, shops: Vec<String>, recurs: bool) {
        for shop in shops {
            let mail = turn.me().deliver().queue(shop);
            if recurs {
                turn.every(60 * SECOND).send(mail);
            } else {
                turn.after(60 * SECOND).send(mail);
            }
        }
    }

    async fn deliver(_job: &Job<Self>) {}
}

#[tokio::test(start_paused = true)]
async fn replacing_the_job_of_another_queue_is_logged() {
    capture_log();
    let cluster = builder().kind(Kind::of::<Mailer>()).members(1).start().await;
    let mut expected = 0;
    for recurs in [false, true] {
        let mailer = MailerClient::new(cluster.member(0).context(), recurs.to_string());
        for (shops, warnings) in [(&["a"][..], 0), (&["a"], 0), (&["b"], 1), (&["a", "b"], 1)] {
            mailer.remind(shops.iter().copied().map(String::from).collect(), recurs).await.unwrap();
            expected += warnings;
            assert_eq!(count_logged("has replaced one of another queue"), expected, "{shops:?}, {recurs}");
            sleep(10 * SECOND).await;
        }
    }
}
