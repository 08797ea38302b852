//! What `gristmill-build` writes: see `build.rs` of this package.

use std::path::Path;

use gristmill::{GrainContext, GrainError};
use gristmill_build::Error;
use gristmill_testkit::TestCluster;

/// From `warehouse.proto` and `parts.proto`.
pub mod warehouse {
    include!(concat!(env!("OUT_DIR"), "/warehouse.rs"));
    pub mod parts {
        include!(concat!(env!("OUT_DIR"), "/warehouse.parts.rs"));
    }
}

use warehouse::parts::Part;
use warehouse::{Shelf, ShelfClient, Stock};

use crate::is;

#[derive(Default)]
struct Boards(Vec<Part>);

impl Shelf for Boards {
    async fn put(&mut self, part: Part, context: &GrainContext) -> Result<Stock, GrainError> {
        self.0.push(part);
        self.look(context).await
    }

    async fn look(&mut self, _: &GrainContext) -> Result<Stock, GrainError> {
        Ok(Stock { pieces: self.0.iter().map(|part| part.pieces).sum() })
    }

    async fn clear(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        self.0.clear();
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_is_a_kind_of_grain() {
    let cluster = TestCluster::builder().kind(Boards::kind(Boards::default)).start().await;
    let shelf = ShelfClient::new(cluster.member(0).context(), "a");
    assert_eq!(shelf.put(Part { name: "cup".into(), pieces: 3 }).await, Ok(Stock { pieces: 3 }));
    assert_eq!((shelf.clear().await, shelf.look().await), (Ok(()), Ok(Stock { pieces: 0 })));
    // Topics need the names of the messages.
    assert_eq!(<Part as prost::Name>::full_name(), "warehouse.parts.Part");
}

#[test]
fn a_mistake_in_a_file_is_named() {
    let file = std::env::temp_dir().join(format!("gristmill-released-{}.proto", std::process::id()));
    std::fs::write(&file, "syntax = 'proto3'; message A {} service Prices { rpc Watch(A) returns (stream A); }")
        .unwrap();
    let compiled: Result<(), Error> = gristmill_build::compile(&[&file]);
    std::fs::remove_file(&file).unwrap();
    match compiled {
        Err(Error::Streams { service, method }) => assert_eq!((&*service, &*method), ("Prices", "Watch")),
        other => panic!("{other:?}"),
    }
    match gristmill_build::compile(&[Path::new("missing.proto")]) {
        Err(Error::Malformed(why)) => assert!(why.to_string().contains("missing.proto")),
        Err(Error::NotWritten(why)) => is::<std::io::Error>(why),
        other => panic!("{other:?}"),
    }
}
