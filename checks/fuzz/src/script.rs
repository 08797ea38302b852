//! Parses an input into steps, each with an action, a number and a message. A delimiter ends each step: with a length
//! prefix, most mutations would corrupt all later steps.

use prost::Message;

const END: [u8; 2] = [0xfe, 0xed];
const MAX_STEPS: usize = 48;

pub fn step(action: u8, number: u8, message: &impl Message) -> Vec<u8> {
    [&[action, number][..], &message.encode_to_vec(), &END].concat()
}

pub fn steps(mut input: &[u8]) -> impl Iterator<Item = (u8, u8, &[u8])> {
    let next = move || {
        let (&[action, number], rest) = input.split_first_chunk()?;
        let length = rest.array_windows().position(|&[a, b]| a == END[0] && b == END[1]).unwrap_or(rest.len());
        input = rest.get(length + END.len()..).unwrap_or_default();
        Some((action, number, &rest[..length]))
    };
    std::iter::from_fn(next).take(MAX_STEPS)
}

/// Decodes and checks a message, as a node does.
pub fn read<Wire: Message + Default, Checked: TryFrom<Wire>>(bytes: &[u8]) -> Option<Checked> {
    Wire::decode(bytes).ok()?.try_into().ok()
}
