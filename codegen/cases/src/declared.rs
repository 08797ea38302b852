//! Traits that a user's macro declares: their tokens differ in hygiene, and their types come in invisible groups.

use gristmill::{GrainContext, GrainError, Turn};

macro_rules! from_parts {
    ($name:ident, $kind:literal, #[$option:meta] $method:ident($message:ty, $context:ty) -> $output:ty, $error:ty) => {
        /// Declared from parts.
        #[gristmill::grain(kind = $kind)]
        pub trait $name {
            /// The whole return type is a part.
            #[$option]
            async fn $method(&mut self, message: $message, context: $context) -> $output;
            /// Its parameters are parts.
            async fn read(&self) -> Result<$message, $error>;
            /// It has none.
            #[call(one_way)]
            async fn set(&mut self, message: $message);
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

from_item! {
    /// Passed as a whole.
    pub trait Log {
        /// Its message has a name that the generated code uses, too.
        async fn append(&mut self, call: String, turn: &Turn) -> Result<(), GrainError>;
    }
}
