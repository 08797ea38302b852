//! Passwords that come from files.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use gristmill_admin::{Admin, AdminError, Role};

use crate::node::{PASSWORD, member};
use crate::server::TestServer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_files_work_however_they_were_saved() {
    let config = member().build().unwrap();
    let texts = [PASSWORD.into(), format!("\u{feff}{PASSWORD}\r\n"), format!("{PASSWORD}\r"), format!("{PASSWORD}\n")];
    let utf16 = |unit: fn(u16) -> [u8; 2]| texts[1].encode_utf16().flat_map(unit).collect::<Vec<_>>();
    // Prometheus trims the bytes of a file, which cuts the last character of big-endian UTF-16 in half.
    let trimmed = utf16(u16::to_be_bytes).trim_ascii_end().to_vec();
    let files = [&texts.clone().map(String::into_bytes)[..], &[utf16(u16::to_le_bytes), trimmed]].concat();
    for configured in &texts {
        let server = TestServer::serve(Admin::new(&config).user("oncall", configured, Role::Viewer)).await;
        let status = |password: &[u8]| {
            let login = format!("Basic {}", BASE64_STANDARD.encode([b"oncall:", password].concat()));
            server.request("GET", "/metrics", &[("authorization", &login)]).code
        };
        for file in &files {
            assert_eq!(status(file), 200, "{configured:?}, {file:?}");
        }
        for wrong in ["", "\u{feff}", "\u{feff}correct", "correct:\nhorse"] {
            assert_eq!(status(wrong.as_bytes()), 401, "{wrong:?}");
        }
    }
    let empty = Admin::new(&config).user("oncall", "\u{feff}\r\n", Role::Viewer).router::<()>();
    assert!(matches!(empty, Err(AdminError::InvalidUser(_))));
}
