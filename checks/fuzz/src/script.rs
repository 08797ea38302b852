//! Parses an input into steps, each with an action, a number and a message. A delimiter ends each step: with a length
//! prefix, most mutations would corrupt all later steps.

use prost::Message;

pub const END: [u8; 2] = [0xfe, 0xed];
const MAX_STEPS: usize = 48;

pub struct Step<'a> {
    pub action: u8,
    pub number: u8,
    pub bytes: &'a [u8],
}

pub fn step(action: u8, number: u8, message: &impl Message) -> Vec<u8> {
    [&[action, number][..], &message.encode_to_vec(), &END].concat()
}

pub fn steps(mut input: &[u8]) -> impl Iterator<Item = Step<'_>> {
    let next = move || {
        let action = *input.split_off_first()?;
        let number = *input.split_off_first()?;
        Some(Step { action, number, bytes: take_field(&mut input) })
    };
    std::iter::from_fn(next).take(MAX_STEPS)
}

/// Splits an input that has no actions and numbers.
pub fn fields(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let next = move || if input.is_empty() { None } else { Some(take_field(&mut input)) };
    std::iter::from_fn(next).take(MAX_STEPS)
}

/// Decodes and checks a message, as a node does.
pub fn read<Wire: Message + Default, Checked: TryFrom<Wire>>(bytes: &[u8]) -> Option<Checked> {
    Wire::decode(bytes).ok()?.try_into().ok()
}

/// Takes the bytes before the next delimiter, and skips that.
fn take_field<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    let length = input.array_windows().position(|&[a, b]| a == END[0] && b == END[1]).unwrap_or(input.len());
    let (field, rest) = input.split_at(length);
    *input = rest.get(END.len()..).unwrap_or_default();
    field
}
