//! Traits that a user's macro declares: their tokens differ in hygiene, and their types come in invisible groups.

use gristmill::generated::Stream;
use gristmill::{GrainContext, GrainError, Turn};

macro_rules! from_parts {
    ($name:ident, $kind:literal, #[$option:meta] $method:ident($message:ty, $context:ty) -> $output:ty, $error:ty) => {
        /// A trait assembled from macro fragments.
        #[gristmill::grain(kind = $kind)]
        pub trait $name {
            /// The entire return type is a fragment.
            #[$option]
            async fn $method(&mut self, message: $message, context: $context) -> $output;
            /// The type parameters of `Result` are fragments.
            async fn read(&self) -> Result<$message, $error>;
            /// A method without a return type.
            #[call(one_way)]
            async fn set(&mut self, message: $message);
        }
    };
}

macro_rules! with_streams {
    ($stream:ty, $output:ty, $item:ty) => {
        /// A trait whose streams are assembled from macro fragments.
        #[gristmill::grain]
        pub trait Feed {
            /// The stream is a fragment.
            async fn first(&self) -> Result<$stream, GrainError>;
            /// The entire return type is a fragment.
            async fn second(&self) -> $output;
            /// The item is a fragment, and the bounds are explicit.
            async fn third(&self) -> Result<impl Stream<Item = $item> + Send + 'static, GrainError>;
        }
    };
}

macro_rules! from_item {
    ($item:item) => {
        #[gristmill::grain]
        $item
    };
}

from_parts!(Sum, "sum", #[call(idempotent)] add(i64, &GrainContext) -> Result<i64, GrainError>, GrainError);

with_streams!(
    impl Stream<Item = Result<i64, GrainError>>,
    Result<impl Stream<Item = Result<i64, GrainError>>, GrainError>,
    Result<i64, GrainError>
);

from_item! {
    /// A trait passed as one fragment.
    pub trait Log {
        /// Its message has a name that the generated code uses, too.
        async fn append(&mut self, call: String, turn: &Turn) -> Result<(), GrainError>;
    }
}
