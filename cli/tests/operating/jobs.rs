//! `job` and `wake`.

use crate::bank::Order::Remind;
use crate::bank::{Bank, SECRET};
use crate::node::WAIT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sleeping_job_is_shown_and_woken() {
    let bank = Bank::start().await;
    bank.send("erin", [Remind]);
    let jobs = WAIT.value_blocking(|| bank.calls(&[]), |jobs| jobs.iter().any(|job| job["is_sleeping"] == true));
    let id = jobs[0]["id"].as_str().unwrap();
    let server = &bank.client.server;
    server
        .run(&["job", "wallet/erin", "--id", id])
        .assert_text(0, "sleeping job remind of wallet/erin\n")
        .assert_text(0, "  sleeps   in \"grace\" until ")
        .assert_text(0, &format!("0  draft  finished    \"{SECRET}\"\n    1  grace  wait began  until "));
    let page = server.run(&["job", "wallet/erin", "--id", id, "--json"]);
    assert_eq!(serde_json::from_str::<serde_json::Value>(&page.text).unwrap()["steps"][0]["number"], 1);
    server.run(&["retry", "--id", id, "--yes"]).assert_text(0, "Skipped 1, because a retry only ends backoffs");

    server.run(&["wake", "wallet/erin", "--id", id]).assert_text(2, "will end now").assert_error(2, "--yes");
    server.run(&["wake", "wallet/erin", "--id", id, "--yes"]).assert_error(2, "--index");
    let wake = |index| server.run(&["wake", "wallet/erin", "--id", id, "--index", index, "-y", "--why", "she asked"]);
    wake("0").assert_error(5, "not in that wait");
    wake("1").assert_text(0, "Ended the sleep");
    bank.await_calls("running", 0);
    wake("1").assert_error(5, "calls KIND/NAME");
    WAIT.value_blocking(|| server.run(&["events"]), |it| it.text.contains("she asked"));
}
