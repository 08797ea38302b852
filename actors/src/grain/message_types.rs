//! Finds the method of a trait grain that a message identifies by its type.

/// The full names of the message types of a method. A name is `None` if its type does not implement [`prost::Name`],
/// or if the method returns a stream.
#[derive(Debug)]
pub struct MethodTypes {
    /// The name of the method.
    pub method: &'static str,
    /// What it takes.
    pub message: Option<&'static str>,
    /// What it returns.
    pub reply: Option<&'static str>,
}

/// The methods of a trait grain. It is empty if the grain implements `receive`, which then gets all such messages.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MessageTypes(pub(crate) &'static [MethodTypes]);

impl MessageTypes {
    /// The only method that takes the message of this name. A method with the same name has precedence.
    pub(crate) fn find(self, name: &str) -> Option<&'static MethodTypes> {
        let mut candidates = self.candidates(name);
        let found = candidates.next()?;
        let is_unique = candidates.next().is_none() && self.0.iter().all(|types| types.method != name);
        is_unique.then_some(found)
    }

    /// All methods that take the message of this name.
    pub(crate) fn candidates(self, name: &str) -> impl Iterator<Item = &'static MethodTypes> {
        self.0.iter().filter(move |types| types.message == Some(name))
    }
}
