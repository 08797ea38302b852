//! Passwords from a file or a function.

use std::future::{pending, ready};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gristmill::PostgresStorage;
use gristmill_support::folder::Folder;

use super::{Shop, WRONG_PASSWORD, assert_serves, query, serve_until_reported, until_cleared};
use crate::control::increment;
use crate::patiently;

type Password = BoxFuture<'static, Result<String, &'static str>>;

/// The address of a socket that does not exist.
fn no_server(folder: &Folder) -> String {
    format!("host={} user=shop", folder.0.display())
}

/// Connects with a function that behaves like `fault` while the flag is set.
async fn with_fault(shop: &Shop, fault: fn() -> Password) -> (PostgresStorage, Arc<AtomicBool>) {
    let is_faulty = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_faulty);
    let password = move || if flag.load(Ordering::SeqCst) { fault() } else { ready(Ok("hush-old".into())).boxed() };
    let storage = PostgresStorage::builder(&shop.url).password_with(password).connect().await.unwrap();
    is_faulty.store(true, Ordering::SeqCst);
    (storage, is_faulty)
}

#[tokio::test]
async fn file_is_read_for_each_connection() {
    let Some(shop) = Shop::start().await else { return };
    let file = shop.server.folder.0.join("password");
    std::fs::write(&file, "hush-old").unwrap();
    let builder = PostgresStorage::builder(&shop.url).password_file(&file);
    let storage = builder.clone().connect().await.unwrap();
    assert!(!format!("{builder:?} {storage:?}").contains("hush"));

    shop.set_password("hush-new").await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;
    std::fs::write(&file, "hush-new").unwrap();
    until_cleared(&storage).await;
    shop.terminate("TRUE").await;
    assert_eq!(patiently(query(&storage, "SELECT 1")).await, Ok(()));
}

#[tokio::test]
async fn file_may_have_any_encoding_and_line_end() {
    let Some(shop) = Shop::start().await else { return };
    shop.set_password(" hush:\\#é ").await;
    let file = shop.server.folder.0.join("password");
    let utf16 = "\u{feff} hush:\\#é \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let utf8 = [" hush:\\#é \n\n", "\u{feff} hush:\\#é \r\n", " hush:\\#é \r"].map(Vec::from);
    for content in utf8.into_iter().chain([utf16]) {
        std::fs::write(&file, content).unwrap();
        PostgresStorage::builder(&shop.url).password_file(&file).connect().await.unwrap();
    }
}

#[tokio::test]
async fn unusable_file_is_named_but_not_quoted() {
    let folder = Folder::new("password-files");
    for (name, content, cause) in [
        ("missing", None, "cannot be read"),
        (".", None, "not a regular file"),
        ("empty", Some("\n"), "is empty"),
        ("lines", Some("shop\nhush\n"), "one line"),
        ("binary", Some("hush\0"), "one line"),
    ] {
        let file = folder.0.join(name);
        if let Some(content) = content {
            std::fs::write(&file, content).unwrap();
        }
        let builder = PostgresStorage::builder(&no_server(&folder)).password_file(&file);
        let error = builder.connect().await.unwrap_err().to_string();
        assert!(error.contains(file.to_str().unwrap()) && error.contains(cause) && !error.contains("hush"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn faulty_function_fails_the_first_connection() {
    fn unwind_safe<T: UnwindSafe + RefUnwindSafe>(builder: T) -> T {
        builder
    }
    let folder = Folder::new("password-function");
    let fails = async |password: fn() -> Password, cause| {
        let builder = unwind_safe(PostgresStorage::builder(&no_server(&folder)).password_with(password));
        let error = builder.connect().await.unwrap_err().to_string();
        assert!(error.contains(&format!("the password function {cause}")) && !error.contains("hush"), "{error}");
    };
    fails(|| ready(Err("no token")).boxed(), "failed: no token").await;
    fails(|| ready(Ok(String::new())).boxed(), "returned an empty password").await;
    fails(|| panic!("hush"), "panicked").await;
    fails(|| pending().boxed(), "did not return within 10s").await;
}

#[tokio::test]
async fn open_connections_serve_while_the_function_panics() {
    let Some(shop) = Shop::start().await else { return };
    let (storage, is_faulty) = with_fault(&shop, || panic!("hush")).await;
    serve_until_reported(&storage, "the password function panicked").await;
    is_faulty.store(false, Ordering::SeqCst);
    until_cleared(&storage).await;
}

#[tokio::test]
async fn work_does_not_wait_for_a_hanging_login() {
    static IN_FLIGHT: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_new(());
    let Some(shop) = Shop::start().await else { return };
    let hang = || {
        Box::pin(async {
            let _guard = IN_FLIGHT.read().await;
            pending().await
        }) as Password
    };
    let (storage, _) = with_fault(&shop, hang).await;
    assert_serves(&storage).await;
    assert_eq!(increment(&storage).await, Ok(1));
    assert!(IN_FLIGHT.try_write().is_err(), "the work has outlasted the logins");
}

#[tokio::test]
async fn load_causes_no_logins_while_they_fail() {
    static LOGINS: AtomicU64 = AtomicU64::new(0);
    let Some(shop) = Shop::start().await else { return };
    let wrong = || {
        LOGINS.fetch_add(1, Ordering::SeqCst);
        ready(Ok("hush-wrong".into())).boxed()
    };
    let (storage, _) = with_fault(&shop, wrong).await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;

    let began = Instant::now();
    LOGINS.store(0, Ordering::SeqCst);
    for _ in 0..3 {
        assert_serves(&storage).await;
    }
    let probes = began.elapsed().as_secs() + 2;
    assert!(LOGINS.load(Ordering::SeqCst) <= probes, "{LOGINS:?}");
}

#[tokio::test]
async fn function_never_runs_on_the_control_thread() {
    let Some(shop) = Shop::start().await else { return };
    let threads = Arc::new(Mutex::new(Vec::new()));
    let callers = Arc::clone(&threads);
    let builder = PostgresStorage::builder(&shop.url).password_with(move || {
        callers.lock().unwrap().push(std::thread::current().id());
        ready(std::io::Result::Ok("hush-old".into()))
    });
    let storage = builder.connect().await.unwrap();
    threads.lock().unwrap().clear();

    let control = tokio::task::spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(increment(&storage))
    });
    assert_eq!(control.await.unwrap(), Ok(1));
    let mut threads = threads.lock().unwrap();
    threads.dedup();
    assert_eq!(*threads, [std::thread::current().id()]);
}
