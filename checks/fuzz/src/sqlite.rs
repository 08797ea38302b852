//! Checks that a script has the statements, parameters and pragmas that SQLite finds in it. The input is the script.
//!
//! SQLite only prepares the statements, on a database in memory, and ignores the pragmas. Running them could open the
//! files that they name.

#[path = "../../../storage/src/backend/sqlite/pragma.rs"]
#[allow(dead_code, reason = "pragmas are not executed")]
mod pragma;
#[path = "../../../storage/src/backend/sqlite/syntax.rs"]
#[allow(dead_code, reason = "scripts are not run")]
mod syntax;

use std::sync::mpsc::{self, Receiver};

use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Batch, Connection};

use self::pragma::Pragma;
use self::syntax::ParsedStatement;

thread_local! {
    static ORACLE: Oracle = Oracle::new().expect("the schema is valid");
}

pub fn run(input: &[u8]) {
    let Ok(script) = str::from_utf8(input) else { return };
    let Ok(statements) = syntax::statements(script) else {
        assert!(script.contains(['\0', '\r']), "nothing else is rejected");
        return;
    };
    check_positions(script, &statements);
    ORACLE.with(|oracle| compare(oracle, script, &statements));
}

pub fn seeds() -> Vec<Vec<u8>> {
    let scripts = [
        "CREATE TABLE u (a TEXT DEFAULT 'it''s;', \"b;\" INT, [c;], `d;`); DROP TABLE t",
        "\u{feff}-- one;\r\nBEGIN; /* two; */ INSERT INTO t VALUES (x'3b', 1.5e-3);; COMMIT; /* open",
        "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT CASE a WHEN 1 THEN 2 END FROM t; DELETE FROM t; END; END",
        "create temp trigger g before delete on t begin select case 1 when 1 then 2 end; end ; select 1",
        "SELECT ?, ?3, $1, $2::bigint, :a, @ä, #b, $c(;), '$4', a AS a$5 FROM t; UPDATE t SET a = $1 - -1 / 2",
        "PRAGMA foreign_keys = OFF; PRAGMA main.\"Foreign_Keys\"('on'); PRAGMA [cache_size] = -2; PRAGMA optimize",
        "SAVEPOINT a; ROLLBACK TRANSACTION TO a; RELEASE a; ROLLBACK; VACUUM",
        "EXPLAIN CREATE TRIGGER g INSERT ON t BEGIN SELECT 1; END;\n\x0bCOMMIT",
        "EXPLAIN SELECT 1; EXPLAIN QUERY PLAN WITH w AS (SELECT 1) SELECT * FROM w",
    ];
    scripts.map(Vec::from).into()
}

/// Each statement is at its offset, and is not split any further. This also holds for invalid SQL.
fn check_positions(script: &str, statements: &[ParsedStatement<'_>]) {
    let mut end = 0;
    for statement in statements {
        assert!(statement.offset >= end);
        end = statement.offset + statement.text.len();
        assert_eq!(&script[statement.offset..end], statement.text);

        let again = syntax::statements(statement.text).expect("the script was accepted");
        assert!(again.iter().map(|again| again.text).eq([statement.text]));
    }
}

/// Compares the statements up to the first one that SQLite rejects.
fn compare(oracle: &Oracle, script: &str, statements: &[ParsedStatement<'_>]) {
    // An open comment is valid, but SQLite recognizes `/*` only if something follows it.
    let script = format!("{script} ");
    // SQLite rejects a vertical tab that follows no other whitespace.
    let may_skip_error = script.contains('\x0b');

    let mut whole = Batch::new(&oracle.connection, &script);
    for statement in statements {
        // SQLite takes any tokens as the arguments of a virtual table, even a semicolon. `sqlite3_complete` does not.
        if statement.head.iter().any(|token| token.eq_ignore_ascii_case("VIRTUAL")) {
            return;
        }
        let mut part = Batch::new(&oracle.connection, statement.text);
        let Ok(expected) = oracle.next(&mut whole) else {
            assert!(may_skip_error || oracle.next(&mut part).is_err(), "an error near {:?} is lost", statement.text);
            return;
        };
        let expected = expected.expect("SQLite has as many statements");
        let found = oracle.next(&mut part).expect("the statement is valid by itself").expect("it is not empty");
        assert!(matches!(oracle.next(&mut part), Ok(None)), "{:?} is several statements", statement.text);

        // Only comments and semicolons are left out.
        let has_all = |(start, text): (usize, &str)| {
            oracle.is_blank(&expected.text[..start]) && oracle.is_blank(&expected.text[start + text.len()..])
        };
        assert!(expected.text.match_indices(&found.text).any(has_all), "{:?} is not {:?}", found.text, expected.text);

        check_parameters(statement, &expected.parameters);
        if let Some(action) = expected.action {
            check_action(statement, action);
        }
    }
    match oracle.next(&mut whole) {
        Ok(next) => assert!(next.is_none(), "the last statement is lost"),
        Err(error) => assert!(may_skip_error, "an error at the end is lost: {error}"),
    }
}

fn check_parameters(statement: &ParsedStatement<'_>, names: &[String]) {
    for name in names {
        assert!(statement.parameters.contains(&name.as_str()), "{name} is missing");
    }
    for parameter in &statement.parameters {
        assert!(parameter.starts_with('?') || names.iter().any(|name| name == parameter), "{parameter} is extra");
    }
}

fn check_action(statement: &ParsedStatement<'_>, action: Action) {
    match action {
        Action::Transaction => assert!(statement.has(0, &["BEGIN", "COMMIT", "END", "ROLLBACK"])),
        Action::Pragma { name, value } => {
            let pragma = Pragma::parse(statement).expect("it is a pragma");
            // No pragma has a quote in its name.
            if !name.contains(['\'', '"', '`', '[', ']']) {
                assert_eq!(pragma.name, name);
            }
            match (name.as_str(), value.as_str()) {
                ("foreign_keys", "on" | "yes" | "true" | "1") => assert_ne!(pragma.foreign_keys(), Some(false)),
                ("foreign_keys", "off" | "no" | "false" | "0") => assert_ne!(pragma.foreign_keys(), Some(true)),
                _ => {}
            }
        }
    }
}

struct Oracle {
    connection: Connection,
    actions: Receiver<Action>,
}

/// A statement as SQLite has parsed it.
struct Prepared {
    /// With the comments around it, and with `NULL` for each parameter.
    text: String,
    /// Those that have a name.
    parameters: Vec<String>,
    action: Option<Action>,
}

/// A statement that the backend must recognize, because it runs the whole script in one transaction.
enum Action {
    Transaction,
    Pragma { name: String, value: String },
}

impl Oracle {
    fn new() -> rusqlite::Result<Self> {
        let mut connection = Connection::open_in_memory()?;
        connection.execute_batch("PRAGMA temp_store = MEMORY; CREATE TABLE t (a, b)")?;

        let (sender, actions) = mpsc::channel();
        let record = move |action| sender.send(action).expect("the receiver outlives the connection");
        connection.authorizer(Some(move |context: AuthContext<'_>| match context.action {
            AuthAction::Pragma { pragma_name, pragma_value } => {
                let value = pragma_value.unwrap_or_default().to_ascii_lowercase();
                record(Action::Pragma { name: pragma_name.to_ascii_lowercase(), value });
                // A pragma would take effect while it is prepared.
                Authorization::Ignore
            }
            AuthAction::Transaction { .. } => {
                record(Action::Transaction);
                Authorization::Allow
            }
            _ => Authorization::Allow,
        }))?;
        Ok(Self { connection, actions })
    }

    fn next(&self, batch: &mut Batch<'_, '_>) -> rusqlite::Result<Option<Prepared>> {
        let statement = batch.next();
        let action = self.actions.try_iter().last();
        let Some(statement) = statement? else { return Ok(None) };

        let names = (1..=statement.parameter_count()).filter_map(|position| statement.parameter_name(position));
        Ok(Some(Prepared {
            text: statement.expanded_sql().expect("the text is short"),
            parameters: names.map(String::from).collect(),
            action: action.filter(|_| statement.is_explain() == 0),
        }))
    }

    fn is_blank(&self, text: &str) -> bool {
        matches!(self.next(&mut Batch::new(&self.connection, text)), Ok(None))
    }
}

// `pragma` imports these two functions from the backend.

fn invalid_sql(_problem: impl Into<String>) -> rusqlite::Error {
    unreachable!("pragmas are not executed")
}

fn run_to_end(_connection: &Connection, _text: &str) -> rusqlite::Result<()> {
    unreachable!("pragmas are not executed")
}
