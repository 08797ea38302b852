//! `fields.txt` pins the field numbers. `BLESS=1` regenerates it. Fields may be added, but never renumbered or removed.

use std::fmt::Debug;

use super::*;
use crate::persistence::inspect::{InspectRequest, InspectResponse};
use crate::system::admin::report::{
    Activation, CallCounts, Failure, FormerOwner, Minute, Note, Pauses, Sighting, Stored, StoredCall, internal,
};

/// Decodes a message in which each of these fields is set to its number, to text, or to an empty message.
fn fields<M: Message + Default + Debug>(numbers: impl IntoIterator<Item = u8>) -> String {
    let field = |number: u8| {
        let key = |sort| {
            let mut key = Vec::new();
            prost::encoding::encode_varint(u64::from(number) << 3 | sort, &mut key);
            key
        };
        let forms = [[key(0), vec![number]], [key(2), vec![1, b'a' + number - 1]], [key(2), vec![0]]];
        forms.map(|form| form.concat()).into_iter().find(|bytes| M::decode(&**bytes).is_ok()).unwrap()
    };
    format!("{:?}\n", M::decode(&*numbers.into_iter().flat_map(field).collect::<Vec<_>>()).unwrap())
}

#[test]
fn fields_keep_their_numbers() {
    let all = [
        fields::<AdminRequest>([1, 2]),
        fields::<AdminRequest>([3]),
        fields::<AdminRequest>([4]),
        fields::<OperatorCommand>(1..=4),
        fields::<OperatorCommand>([5]),
        fields::<CommandRefusal>([1]),
        fields::<Wanted>([1]),
        fields::<Wanted>([2]),
        fields::<AdminResponse>((2..=5).chain([10])),
        fields::<AdminRequest>([5]),
        fields::<AdminRequest>([10]),
        fields::<NodeReport>(1..=20),
        fields::<Sighting>(1..=5),
        fields::<Pauses>(1..=4),
        fields::<CallCounts>(1..=3),
        fields::<Minute>(1..=2),
        fields::<Failure>(1..=7),
        fields::<Note>(1..=7),
        fields::<GrainReport>(1..=6),
        fields::<FormerOwner>(1..=3),
        fields::<Activation>(1..=5),
        fields::<Stored>(1..=3),
        fields::<StoredCall>(1..=5),
        fields::<Wanted>([3]),
        fields::<NodeReport>([21]),
        fields::<Activation>([6]),
        fields::<internal::Diagnostics>(1..=31),
        fields::<internal::MethodCalls>(1..=3),
        fields::<internal::HotGrain>(1..=2),
        fields::<internal::SlowCall>(1..=4),
        fields::<internal::RunningCall>(1..=5),
        fields::<internal::StorageReport>(1..=4),
        fields::<internal::OperationsReport>(1..=5),
        fields::<internal::CountedCalls>(1..=3),
        fields::<internal::Summary>(1..=4),
        fields::<internal::Group>((1..=10).chain([12])),
        fields::<internal::Backlog>(1..=7),
        fields::<internal::Filter>(1..=9),
        fields::<internal::Item>((1..=16).chain([18, 20, 21])),
        fields::<internal::Excerpt>(1..=2),
        fields::<internal::CallQuery>(1..=4),
        fields::<internal::CallPage>(1..=2),
        fields::<internal::CallCommand>(1..=3),
        fields::<internal::Changed>((1..=7).chain([12])),
        fields::<internal::NameQuery>(1..=3),
        fields::<internal::GrainQuery>(1..=4),
        fields::<internal::GrainData>(1..=11),
        fields::<internal::CollectionData>(1..=4),
        fields::<internal::RowData>(1..=2),
        (1..=5).chain([10, 11, 20, 21]).map(|number| fields::<InspectRequest>([number])).collect(),
        (1..=7).chain([10, 11, 14, 15]).map(|number| fields::<InspectResponse>([number])).collect(),
        fields::<internal::Withdrawal>(1..=4),
        fields::<internal::BrokenLink>(1..=4),
        fields::<internal::TopicBacklog>(1..=6),
        fields::<internal::Increase>(1..=2),
        fields::<internal::LiveCounts>(1..=6),
        fields::<internal::TickCounts>(1..=2),
        fields::<internal::MemoryReport>(1..=4),
        fields::<internal::AdmissionReport>(1..=6),
        fields::<internal::AdmissionQueue>(1..=6),
        fields::<internal::MemberLoss>(1..=5),
    ];
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/system/admin/request/fields.txt");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(file, all.concat()).unwrap();
    }
    assert_eq!(all.concat(), std::fs::read_to_string(file).unwrap());
}

#[test]
fn message_names_never_change() {
    assert_eq!([AdminRequest::full_name(), AdminResponse::full_name()], ["gristmill.Inquiry", "gristmill.Findings"]);
}
