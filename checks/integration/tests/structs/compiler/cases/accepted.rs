//! A library that must compile without a warning.
#![forbid(missing_docs, unsafe_code)]
#![warn(clippy::pedantic, missing_debug_implementations, unreachable_pub, unused_qualifications)]

/// A public grain.
pub mod public {
    use gristmill::query::Index;
    use gristmill::{CallError, Collection, Turn, View};
    use serde::{Deserialize, Serialize};

    /// The state.
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    pub struct Account {
        cents: u64,
    }

    /// The refusal.
    #[derive(Debug, thiserror::Error, Serialize, Deserialize)]
    #[error("declined")]
    pub struct Declined;

    #[gristmill::grain]
    impl Account {
        /// An index.
        pub const RICH: Index<AccountClient, Self, u64> = Index::new("rich", |account| Some(account.cents));
        #[cfg(any())]
        const ABSENT: Index<AccountClient, Self, Missing> = Index::new("absent", |_| None);
        const NOTES: Collection<u64, String> = Collection::new("notes");

        /// A change that only borrows its argument.
        ///
        /// # Errors
        /// The balance is too low.
        pub fn pay(&mut self, turn: &Turn<Self>, note: String, cents: u64) -> Result<(), Declined> {
            self.cents = self.cents.checked_sub(cents).ok_or(Declined)?;
            Self::NOTES.insert(turn, &cents, &note);
            Ok(())
        }

        /// A read that does not use its state.
        ///
        /// # Errors
        /// The storage backend has failed.
        pub async fn note(&self, view: &View<Self>, cents: u64) -> Result<Option<String>, CallError> {
            Self::NOTES.get(view, &cents).await
        }

        pub(crate) fn clear(&mut self) {
            self.cents = 0;
        }
    }
}

/// Private grains in a public module.
pub mod private {
    use gristmill::{CallError, ClusterContext, Kind, Turn};
    use serde::{Deserialize, Serialize};

    #[derive(Default, Clone, Copy, Serialize, Deserialize)]
    enum Door {
        #[default]
        Open,
        Locked(u8),
    }

    #[derive(Serialize, Deserialize)]
    struct Code(u8);

    #[derive(Debug, thiserror::Error, Serialize, Deserialize)]
    #[error("jammed")]
    struct Jammed;

    #[gristmill::grain(name_type = Code)]
    impl Door {
        #[allow(unreachable_pub)]
        pub fn lock(&mut self, code: Code) -> Result<Code, Jammed> {
            let Self::Open = self else { return Err(Jammed) };
            *self = Self::Locked(code.0);
            Ok(code)
        }

        fn replace(&mut self, _: &Turn<Door>, others: Vec<Self>) -> Option<Self> {
            others.first().map(|other| std::mem::replace(self, *other))
        }

        fn get(&self) -> Self {
            *self
        }
    }

    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Empty;

    #[gristmill::grain]
    impl Empty {}

    /// Defines a grain inside a function.
    ///
    /// # Errors
    /// The call has failed.
    pub async fn local(context: &ClusterContext) -> Result<[Kind; 3], CallError> {
        #[derive(Default, Clone)]
        struct Counter(u64);

        #[gristmill::grain(memory)]
        impl Counter {
            fn add(&mut self, amount: u64) {
                self.0 += amount;
            }
        }

        CounterClient::new(context, "a").add(1).await?;
        Ok([Kind::of::<Counter>(), Kind::of::<Door>(), Kind::of::<Empty>()])
    }
}

mod methods {
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    struct Sum(u64);

    #[deprecated]
    type Old = u32;

    #[gristmill::grain]
    impl Sum {
        fn r#move(&mut self, r#type: u64, mut cluster: u64, name: u64, _old: Option<String>) {
            cluster += name;
            self.0 = r#type + cluster;
        }

        #[allow(clippy::too_many_arguments, clippy::many_single_char_names)]
        fn twelve(&mut self, a: u8, b: u8, c: u8, d: u8, e: u8, f: u8, g: u8, h: u8, i: u8, j: u8, k: u8, l: u8) {
            self.0 = [a, b, c, d, e, f, g, h, i, j, k, l].map(u64::from).iter().sum();
        }

        #[cfg(any())]
        fn variant(&self, service: &Missing, argument: Missing) -> Missing {}

        #[cfg(not(any()))]
        fn variant(&self) {}

        #[deprecated = "use `variant`"]
        fn former(&self) {}

        #[allow(deprecated, non_snake_case)]
        fn allowedLints(&self, old: Old) -> Old {
            old
        }

        fn once(&mut self) {}
        fn deadline(&mut self) {}
        fn idempotent(&mut self) {}
        fn clone(&self) {}
        fn grain(&self) {}
        fn grain_name(&self) {}
        fn name_of(&self) {}
        fn as_ref(&self) {}
        fn kind(&self) {}
        fn into(&self) {}
    }

    const _: fn() -> gristmill::Kind = gristmill::Kind::of::<Sum>;
    const _: fn(&SumClient) = |sum| {
        drop((sum.r#move(1, 2, 3, None), sum.once().once("key"), sum.deadline(), sum.idempotent(), sum.variant()));
        let _: [gristmill::calls::ReadRequest<()>; 5] =
            [sum.clone(), sum.grain(), sum.as_ref(), sum.kind(), sum.into()];
    };
}

mod shadowed {
    use serde::{Deserialize, Serialize};

    mod core {}
    mod std {}

    macro_rules! types {
        ($($name:ident)*) => { $(#[derive(Serialize, Deserialize)] struct $name {})* };
    }
    types!(Result Option Request View Turn String Vec Send Ok Err Some None);

    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Game;

    #[gristmill::grain]
    impl Game {
        fn play(&mut self, _request: Request, _view: View, _turn: Turn, _option: Option) -> Result {
            Result {}
        }

        fn mix(&mut self, _all: (String, Vec, Send, Ok, Err, Some, None)) {}

        async fn look(&self, view: &gristmill::View<Self>) -> ::std::result::Result<View, gristmill::CallError> {
            view.me().play(Request {}, View {}, Turn {}, Option {}).await.map(|Result {}| View {})
        }
    }

    const _: fn() -> gristmill::Kind = gristmill::Kind::of::<Game>;
}

mod from_macro {
    use gristmill::{CallError, Turn};

    macro_rules! register {
        ($name:ident, $state:ty, $method:ident($argument:ident: $of:ty, $context:ty, $services:ty) -> $result:ty) => {
            #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
            struct $name($of);

            #[gristmill::grain(name_type = $of)]
            impl $state {
                async fn $method(&mut self, turn: $context, _: $services, $argument: $of) -> $result {
                    self.0 = $argument + turn.me().get().await?;
                    Ok(())
                }

                fn get(&self) -> $of {
                    self.0
                }
            }
        };
    }

    register!(Register, Register, set(value: u64, &Turn<Self>, &std::time::Instant) -> Result<(), CallError>);
}

mod services {
    use std::sync::Arc;

    use gristmill::Kind;

    trait Model: Send + Sync {}
    trait Clock {}
    impl Model for () {}
    impl Clock for () {}

    #[derive(Default, Clone)]
    struct Chat;

    #[gristmill::grain(memory)]
    impl Chat {
        async fn ask(&mut self, _: &dyn Model) {
            std::future::ready(()).await;
        }
    }

    #[derive(Default, Clone)]
    struct Alarm;

    #[gristmill::grain(memory)]
    impl Alarm {
        async fn look(&self, _: &(dyn Clock + Send + Sync)) {
            std::future::ready(()).await;
        }
    }

    const _: fn() -> [Kind; 2] = || [Kind::with::<Chat>(Arc::new(())), Kind::with::<Alarm>(Arc::new(()))];
}

mod names {
    use std::sync::Arc;

    use gristmill::ClusterContext;
    use uuid::Uuid;

    mod model {
        #[derive(Default, Clone)]
        pub(super) struct Order;
        #[derive(Default, Clone)]
        pub(super) struct Seat;
        #[derive(Default, Clone)]
        pub(super) struct User;
    }

    #[gristmill::grain(memory, name_type = u64)]
    impl model::Order {}

    #[gristmill::grain(memory, name_type = (String, u16))]
    impl model::Seat {}

    #[gristmill::grain(memory, name_type = Uuid, client = Users)]
    impl model::User {}

    /// Like the extractor of axum.
    struct State<S>(S);

    impl<S> std::ops::Deref for State<S> {
        type Target = S;

        fn deref(&self) -> &S {
            &self.0
        }
    }

    const _: fn(ClusterContext, &Uuid) = |context, id| {
        let _ = (OrderClient::new(&context, 7), SeatClient::new(&context, ("hall".into(), 7)));
        let _ = (Users::new(&State(context.clone()), id), Users::new(&State(Arc::new(context)), *id));
    };
}

/// Attributes next to `#[gristmill::value]` that serde does not miss.
pub mod attributes {
    /// Built-in attributes, those of tools, and the helper of a derive.
    #[gristmill::value]
    #[derive(Debug, thiserror::Error)]
    #[error("inert")]
    #[must_use]
    #[rustfmt::skip]
    #[cfg_attr(any(), serde_with::skip_serializing_none)]
    pub struct Inert<T> {
        #[cfg_attr(all(), serde(default))]
        note: Option<T>,
        #[cfg(any())]
        absent: u8,
    }

    /// Its own deprecation is not reported.
    #[gristmill::value]
    #[derive(Debug)]
    #[deprecated = "use `Inert`"]
    pub struct Deprecated(u8);

    /// The macro changes nothing that serde reads.
    #[gristmill::value]
    #[serde_with::apply(u8 => #[doc = "A number."])]
    #[derive(Debug)]
    #[serde(rename_all = "camelCase")]
    pub struct Unrelated {
        pub page_count: u8,
    }

    /// The macro runs first.
    #[serde_with::skip_serializing_none]
    #[gristmill::value]
    #[derive(Debug)]
    #[must_use]
    pub struct Above {
        note: Option<u8>,
    }

    /// The warning is allowed.
    #[allow(deprecated)]
    #[gristmill::value]
    #[serde_with::skip_serializing_none]
    #[derive(Debug)]
    pub struct Allowed {
        note: Option<u8>,
    }
}
