//! `execute_batch` on SQLite: a script is applied atomically, or rejected.

use gristmill::{Commit, GrainStorage, Sql, SqliteStorage, StorageError};
use gristmill_support::folder::Folder;
use rusqlite::Connection;

const SHOP: &str = "CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT);
    CREATE TABLE orders (buyer INT REFERENCES users ON DELETE CASCADE);
    INSERT INTO users VALUES (1, 'alice'), (2, 'bob');
    INSERT INTO orders VALUES (1), (1), (2);";

const REBUILD: &str = "CREATE TABLE new_users (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    INSERT INTO new_users SELECT * FROM users; DROP TABLE users; ALTER TABLE new_users RENAME TO users;";

struct Shop {
    storage: SqliteStorage,
    folder: Folder,
}

impl Shop {
    async fn new(name: &str) -> Self {
        let folder = Folder::new(name);
        let shop = Self { storage: SqliteStorage::open(folder.0.join("shop")).unwrap(), folder };
        shop.run(SHOP).await;
        shop
    }

    async fn run(&self, script: &str) {
        assert_eq!(self.storage.execute_batch(script).await, Ok(()), "{script}");
    }

    async fn refuses(&self, script: &str, reason: &str) {
        let outcome = self.storage.execute_batch(script).await;
        assert!(matches!(&outcome, Err(StorageError::Failed(text)) if text.contains(reason)), "{script}: {outcome:?}");
    }

    async fn number(&self, query: &str) -> i64 {
        self.storage.select(&Sql::new(format!("SELECT ({query}) AS it"))).await.unwrap()[0].get("it").unwrap()
    }

    async fn orders(&self) -> i64 {
        self.number("SELECT count(*) FROM orders").await
    }
}

#[tokio::test]
async fn rebuilding_a_table_keeps_its_children() {
    let shop = Shop::new("rebuild").await;
    for script in [
        format!("PRAGMA foreign_keys=OFF; {REBUILD}"),
        format!("PRAGMA foreign_keys=OFF; BEGIN; {REBUILD} PRAGMA foreign_key_check; COMMIT; PRAGMA foreign_keys=ON;"),
        format!("\u{feff}-- it's a migration;\n/* ; */ pragma main.\"Foreign_Keys\" ('no');; {REBUILD}"),
        format!("BEGIN EXCLUSIVE; CREATE TABLE log (line); PRAGMA foreign_keys = 0; {REBUILD} END TRANSACTION"),
        format!("PRAGMA foreign_keys = false; {REBUILD} PRAGMA foreign_keys = true;").repeat(2),
        format!("PRAGMA foreign_keys = OFF; {REBUILD} PRAGMA foreign_keys = ON; INSERT INTO log VALUES ('done')"),
    ] {
        shop.run(&script).await;
        assert_eq!(shop.orders().await, 3, "{script}");
    }
    assert_eq!(shop.number("SELECT sql LIKE '%NOT NULL%' FROM sqlite_schema WHERE name = 'users'").await, 1);
    shop.run("DELETE FROM users WHERE id = 1").await;
    assert_eq!(shop.orders().await, 1, "the next script enforces foreign keys");
}

#[tokio::test]
async fn scripts_that_leave_the_transaction_first_still_work() {
    let shop = Shop::new("script-leaves").await;
    shop.run("COMMIT; VACUUM; BEGIN").await;
    shop.run(&format!("COMMIT; PRAGMA foreign_keys = OFF; BEGIN; {REBUILD}")).await;
    assert_eq!(shop.orders().await, 3);
}

#[tokio::test]
async fn a_dump_is_restored() {
    let shop = Shop::new("dump").await;
    let dump = "PRAGMA foreign_keys=OFF;
        BEGIN TRANSACTION;
        CREATE TABLE lines (cart REFERENCES carts, [it;em] TEXT, `$1`);
        INSERT INTO lines VALUES(1,'it''s; COMMIT; --?',X'00');
        CREATE TABLE carts (id INTEGER PRIMARY KEY AUTOINCREMENT);
        INSERT INTO carts VALUES(1);
        ANALYZE sqlite_schema;
        DELETE FROM sqlite_sequence;
        INSERT INTO sqlite_sequence VALUES('carts',7);
        CREATE TRIGGER fill AFTER INSERT ON carts BEGIN
            SELECT CASE WHEN new.id < 0 THEN RAISE(ABORT, 'END;') END;
            INSERT INTO lines (cart) VALUES (new.id);
        END;
        COMMIT;";
    shop.run(dump).await;
    shop.run("INSERT INTO carts DEFAULT VALUES").await;
    assert_eq!(shop.number("SELECT sum(cart) FROM lines").await, 1 + 8);
    shop.run("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCOMMIT;\n").await;
}

#[tokio::test]
async fn a_failing_script_stores_nothing() {
    let shop = Shop::new("atomic").await;
    for (script, reason) in [
        ("BEGIN; DELETE FROM orders; COMMIT;\nDELETE FROM missing", "line 2"),
        ("DELETE FROM orders; COMMIT; DELETE FROM missing", "has not begun"),
        ("ROLLBACK; DELETE FROM orders", "has not begun"),
        ("BEGIN; DELETE FROM orders", "without a COMMIT"),
        ("BEGIN; DELETE FROM orders; BEGIN; COMMIT", "another BEGIN"),
        ("BEGIN DELETE FROM orders; COMMIT", "syntax error"),
        ("-- Saved with CR line ends.\rDELETE FROM orders;\r", "carriage return"),
        ("DELETE FROM orders\0 WHERE buyer = 2", "NUL"),
        ("DELETE FROM orders WHERE buyer IS NOT $1", "no value for $1"),
        ("DELETE FROM orders; SELECT json(column1) FROM (VALUES ('1'), ('{'))", "malformed JSON"),
        ("DELETE FROM orders; VACUUM", "on its own"),
    ] {
        shop.refuses(script, reason).await;
        assert_eq!(shop.orders().await, 3, "{script}");
    }
    shop.run("BEGIN; DELETE FROM orders; ROLLBACK; INSERT INTO orders VALUES (2)").await;
    shop.run("SAVEPOINT one; DELETE FROM orders; ROLLBACK TRANSACTION TO one; INSERT INTO orders VALUES (2)").await;
    assert_eq!(shop.orders().await, 5);
}

#[tokio::test]
async fn a_script_cannot_leave_new_orphans() {
    let shop = Shop::new("orphans").await;
    for script in [
        "PRAGMA foreign_keys = OFF; DELETE FROM users WHERE id = 1",
        "PRAGMA foreign_keys = OFF; DROP TABLE users",
        "PRAGMA defer_foreign_keys = ON; INSERT INTO orders VALUES (9); PRAGMA defer_foreign_keys = OFF",
    ] {
        shop.refuses(script, "of orders without a parent in users").await;
        assert_eq!((shop.orders().await, shop.number("SELECT count(*) FROM users").await), (3, 2));
    }
    let other = Connection::open(shop.folder.0.join("shop")).unwrap();
    other.execute_batch("PRAGMA foreign_keys = OFF; INSERT INTO orders VALUES (9)").unwrap();
    shop.run(&format!("PRAGMA foreign_keys = OFF; {REBUILD}")).await;
    shop.refuses("PRAGMA foreign_key_check", "a row of orders has no parent in users").await;
}

#[tokio::test]
async fn a_statement_without_effect_is_refused() {
    let shop = Shop::new("ignored").await;
    for (script, reason) in [
        ("PRAGMA foreign_key = OFF; DROP TABLE users", "no PRAGMA foreign_key"),
        ("PRAGMA foreign_keys = ONN; DROP TABLE users", "ON or OFF"),
        ("UPDATE users SET name = 'x'; PRAGMA foreign_keys = OFF; DROP TABLE users", "split the script"),
        ("PRAGMA foreign_keys = OFF; DELETE FROM orders; PRAGMA foreign_keys = ON; DROP TABLE users", "split"),
        ("PRAGMA foreign_keys = OFF", "only until the end of its script"),
        ("PRAGMA case_sensitive_like = ON", "only until the end of its script"),
        ("DELETE FROM orders; PRAGMA query_only = ON; PRAGMA user_version = 1", "only until the end of its script"),
        ("DELETE FROM orders; PRAGMA journal_mode = DELETE", "cannot change it"),
        ("PRAGMA synchronous = OFF", "cannot change it"),
        ("CREATE TEMP TRIGGER audit AFTER INSERT ON users BEGIN SELECT 1; END", "would never fire"),
        (
            "CREATE TABLE t (n CHECK (n > 0)); PRAGMA ignore_check_constraints = ON; INSERT INTO t VALUES (0);
            PRAGMA ignore_check_constraints = OFF; PRAGMA integrity_check",
            "CHECK constraint failed",
        ),
    ] {
        shop.refuses(script, reason).await;
        assert_eq!(shop.orders().await, 3, "{script}");
    }
    let usual = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA encoding = 'UTF-8';
        PRAGMA foreign_keys = ON; PRAGMA cache_size = -4000; PRAGMA integrity_check; PRAGMA user_version = 7";
    shop.run(usual).await;
    assert_eq!(shop.number("SELECT * FROM pragma_user_version").await, 7);
}

#[tokio::test]
async fn pragma_that_changes_no_result_fails_no_script() {
    let shop = Shop::new("harmless").await;
    for pragma in [
        "locking_mode = EXCLUSIVE",
        "page_size = 8192",
        "auto_vacuum = FULL",
        "encoding = 'UTF-16'",
        "soft_heap_limit = 1000000000",
    ] {
        shop.run(&format!("PRAGMA {pragma}; INSERT INTO orders VALUES (2)")).await;
    }
    assert_eq!(shop.orders().await, 8);
    assert_eq!(shop.number("SELECT * FROM pragma_soft_heap_limit").await, 1_000_000_000);
}

#[tokio::test]
async fn settings_end_with_their_script() {
    let shop = Shop::new("settings").await;
    let script = "PRAGMA foreign_keys = OFF; PRAGMA case_sensitive_like = ON;
        CREATE TEMP TRIGGER gift AFTER INSERT ON users BEGIN INSERT INTO orders VALUES (new.id); END;
        INSERT INTO users SELECT 3, 'carol' WHERE 'a' NOT LIKE 'A';
        CREATE TEMP TABLE orders (buyer); PRAGMA query_only = ON; SELECT 1";
    shop.run(script).await;
    assert_eq!((shop.orders().await, shop.number("'a' LIKE 'A'").await), (4, 1));
    let mut commit = Commit::default();
    commit.sql = vec![Sql::new("INSERT INTO users VALUES (4, 'dan')"), Sql::new("DELETE FROM users WHERE id = 1")];
    shop.storage.commit(&commit).await.unwrap();
    assert_eq!(shop.orders().await, 2);
}

#[tokio::test]
async fn vacuum_and_attach_work() {
    let shop = Shop::new("maintenance").await;
    let old = shop.folder.0.join("old");
    Connection::open(&old).unwrap().execute_batch(SHOP).unwrap();
    let attach = format!("ATTACH '{}' AS old; INSERT INTO orders SELECT * FROM old.orders;", old.display());
    shop.run(&format!("{attach} DETACH old")).await;
    shop.refuses(&format!("{attach} DETACH older"), "no such database").await;
    assert_eq!(shop.orders().await, 6);

    shop.run("CREATE TABLE large AS SELECT zeroblob(100000); DROP TABLE large").await;
    assert!(shop.number("SELECT * FROM pragma_freelist_count").await > 0);
    shop.run("VACUUM;").await;
    assert_eq!(shop.number("SELECT * FROM pragma_freelist_count").await, 0);
    shop.refuses(&format!("VACUUM INTO '{}.copy'", old.display()), "SqliteStorage::backup").await;
}
