//! The grains whose data is in `state.sqlite` and `state.sql`. The writer and the tests share them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use gristmill::{ErrorCode, GrainContext, GrainError, GrainStorage, Index, Kind, Reminder, Rows, Sql, State, Turn};
use gristmill_testkit::TestCluster;

pub const HOUR: Duration = Duration::from_secs(60 * 60);

/// The time this many hours after the data was written, which was at the start of the year 2200. Answers and calls with
/// a fallback expire after a day, so the data has to be younger than any clock that runs the tests.
pub fn hour(hours: u32) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(7_258_118_400) + hours * HOUR
}

/// Sets the clock of this runtime. Call it once, before any member starts.
pub async fn set_clock(time: SystemTime) {
    TestCluster::builder().members(0).start().await.jump(time.duration_since(SystemTime::now()).unwrap());
}

pub async fn start(storage: &(impl GrainStorage + Clone), members: usize, kinds: &[Kind]) -> TestCluster {
    let storage = storage.clone();
    let builder = TestCluster::builder().members(members).configure(move |config| config.storage(storage.clone()));
    kinds.iter().cloned().fold(builder, |builder, kind| builder.kind(kind)).start().await
}

/// Has a map, because calls are identified by a hash of their message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Letter {
    #[prost(string, tag = "1")]
    pub text: String,
    #[prost(btree_map = "string, uint32", tag = "2")]
    pub headers: BTreeMap<String, u32>,
}

pub fn letter(text: &str) -> Letter {
    let headers = [("a-long-name", 1), ("b", 300), ("cc", 0)].map(|(name, value)| (name.to_owned(), value));
    Letter { text: text.into(), headers: headers.into() }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Texts {
    #[prost(string, repeated, tag = "1")]
    pub texts: Vec<String>,
}

/// Asks a shop to send a letter.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Post {
    /// The name of an inbox, or empty for the shop itself.
    #[prost(string, tag = "1")]
    pub to: String,
    #[prost(string, tag = "2")]
    pub text: String,
    /// Schedules the call for this [`hour`].
    #[prost(uint32, optional, tag = "3")]
    pub hour: Option<u32>,
    /// Adds a fallback call, which delivers the same text to the inbox `fallback`.
    #[prost(bool, tag = "4")]
    pub has_fallback: bool,
}

pub fn post(to: &str, text: &str) -> Post {
    Post { to: to.into(), text: text.into(), hour: None, has_fallback: false }
}

impl Post {
    pub fn at(self, hour: u32) -> Self {
        Self { hour: Some(hour), ..self }
    }

    pub fn or_fallback(self) -> Self {
        Self { has_fallback: true, ..self }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Books {
    #[prost(string, repeated, tag = "1")]
    pub sold: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub notes: Vec<String>,
    #[prost(btree_map = "string, bool", tag = "3")]
    pub reminded: BTreeMap<String, bool>,
}

pub const BY_SALES: Index<ShopClient, Books, u64> = Index::new("sales", |books| Some(books.sold.len() as u64));
pub const BY_ITEM: Index<ShopClient, Books, String> = Index::many("items", |books| books.sold.clone());

pub const TABLES: &str = "
    CREATE TABLE sales (shop TEXT NOT NULL, number BIGINT NOT NULL, item TEXT NOT NULL, PRIMARY KEY (shop, number));
    CREATE TABLE turn_ids (letter TEXT PRIMARY KEY, id TEXT NOT NULL)";

/// A name that needs quoting in SQL.
pub const ODD_NAME: &str = "it's \"中/ä\"; --";

/// An item whose index entry is truncated and hashed.
pub fn long_item() -> String {
    "long ".repeat(120)
}

pub fn sold_out() -> GrainError {
    GrainError::new(ErrorCode::Other("SOLD_OUT".into()), "none is left").with("item", "unicorn")
}

#[gristmill::grain]
pub trait Shop {
    /// Changes the state, a collection, both indexes and a table. Returns the number of the sale.
    async fn sell(&mut self, item: Letter, turn: &Turn) -> Result<u64, GrainError>;
    async fn send(&mut self, post: Post, turn: &Turn) -> Result<(), GrainError>;
    async fn cancel(&mut self, post: Post, turn: &Turn) -> Result<(), GrainError>;
    async fn note(&mut self, letter: Letter, turn: &Turn) -> Result<(), GrainError>;
    async fn set_reminders(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    async fn repeat(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    async fn books(&self) -> Result<Books, GrainError>;
    /// Lists the collection.
    async fn receipts(&self) -> Result<Texts, GrainError>;
}

#[derive(Default)]
pub struct Store {
    books: State<Books, 2>,
    receipts: Rows<(i64, String), Letter>,
    /// The answer to a sale of `unicorn`.
    has_unicorns: bool,
}

pub fn shops(has_unicorns: bool) -> Kind {
    Store::kind(move || Store { has_unicorns, ..Store::default() }).index(BY_SALES).index(BY_ITEM)
}

impl Shop for Store {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.books = State::load(context).await?;
        self.receipts = Rows::open(context, "receipts").await?;
        Ok(())
    }

    async fn sell(&mut self, item: Letter, turn: &Turn) -> Result<u64, GrainError> {
        if item.text == "unicorn" && !self.has_unicorns {
            return Err(sold_out());
        }
        self.books.save(|books| books.sold.push(item.text.clone())).await?;
        let number = self.books.sold.len() as i64;
        // Keys on both sides of zero.
        self.receipts.insert(turn, &(number - 2, item.text.clone()), &item);
        turn.execute(Sql::new("INSERT INTO sales VALUES ($1, $2, $3)").bind(turn.name()).bind(number).bind(item.text));
        Ok(number as u64)
    }

    async fn send(&mut self, post: Post, turn: &Turn) -> Result<(), GrainError> {
        let [inbox, fallback] = [&*post.to, "fallback"].map(|name| InboxClient::new(turn.cluster(), name));
        let (this, letter) = (ShopClient::new(turn.cluster(), turn.name()), letter(&post.text));
        let sent = match post.hour.map(hour) {
            Some(due) if post.to.is_empty() => turn.at(due).send(this.note(letter.clone())),
            Some(due) => turn.at(due).send(inbox.deliver(letter.clone())),
            None => turn.send(inbox.deliver(letter.clone())),
        };
        if post.has_fallback {
            sent.or(fallback.deliver(letter));
        }
        Ok(())
    }

    async fn cancel(&mut self, post: Post, turn: &Turn) -> Result<(), GrainError> {
        match &*post.to {
            "" => turn.cancel(ShopClient::new(turn.cluster(), turn.name()).note(letter(&post.text))),
            inbox => turn.cancel(InboxClient::new(turn.cluster(), inbox).deliver(letter(&post.text))),
        }
        Ok(())
    }

    async fn note(&mut self, letter: Letter, turn: &Turn) -> Result<(), GrainError> {
        let due = turn.due().duration_since(hour(0)).unwrap().as_secs_f64() / HOUR.as_secs_f64();
        Ok(self.books.save(|books| books.notes.push(format!("{} at {due}", letter.text))).await?)
    }

    async fn set_reminders(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        context.remind(Self::RING, 2 * HOUR).await?;
        Ok(context.remind_every(Self::REPEAT, 2 * HOUR).await?)
    }

    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        Ok(self.books.save(|books| _ = books.reminded.insert(reminder.method, reminder.period > 0)).await?)
    }

    async fn repeat(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        self.ring(reminder).await
    }

    async fn books(&self) -> Result<Books, GrainError> {
        Ok(Books::clone(&self.books))
    }

    async fn receipts(&self) -> Result<Texts, GrainError> {
        let rows = self.receipts.ascending(.., 100).await?;
        assert!(rows.iter().all(|((_, item), row)| *row == letter(item)));
        Ok(Texts { texts: rows.into_iter().map(|((number, item), _)| format!("{number} {item}")).collect() })
    }
}

#[gristmill::grain]
pub trait Inbox {
    async fn deliver(&mut self, letter: Letter, turn: &Turn) -> Result<(), GrainError>;
    async fn delivered(&self) -> Result<Texts, GrainError>;
}

/// One run of [`Inbox::deliver`], whether or not it was committed.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub inbox: String,
    pub text: String,
    pub id: String,
}

#[derive(Clone, Default)]
pub struct Attempts(Arc<Mutex<Vec<Attempt>>>);

impl Attempts {
    pub fn of(&self, inbox: &str, text: &str) -> Vec<Attempt> {
        self.0.lock().unwrap().iter().filter(|it| it.inbox == inbox && it.text == text).cloned().collect()
    }
}

pub enum Reaction {
    Accept,
    Reject,
    Fail,
    Hang,
}

/// Chooses the reaction from the name of the inbox, the text, and the number of earlier attempts.
pub type Policy = fn(&str, &str, usize) -> Reaction;

pub struct Tray {
    delivered: State<Texts>,
    attempts: Attempts,
    policy: Policy,
}

pub fn inboxes(attempts: &Attempts, policy: Policy) -> Kind {
    let attempts = attempts.clone();
    Tray::kind(move || Tray { delivered: State::default(), attempts: attempts.clone(), policy })
}

impl Inbox for Tray {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.delivered = State::load(context).await?;
        Ok(())
    }

    async fn deliver(&mut self, letter: Letter, turn: &Turn) -> Result<(), GrainError> {
        let earlier = self.attempts.of(turn.name(), &letter.text).len();
        let attempt = Attempt { inbox: turn.name().into(), text: letter.text.clone(), id: turn.id() };
        self.attempts.0.lock().unwrap().push(attempt);
        match (self.policy)(turn.name(), &letter.text, earlier) {
            Reaction::Accept => Ok(self.delivered.save(|delivered| delivered.texts.push(letter.text)).await?),
            Reaction::Reject => Err(GrainError::new(ErrorCode::FailedPrecondition, "the inbox is closed")),
            Reaction::Fail => Err(GrainError::internal("the inbox is broken")),
            Reaction::Hang => std::future::pending().await,
        }
    }

    async fn delivered(&self) -> Result<Texts, GrainError> {
        Ok(Texts::clone(&self.delivered))
    }
}
