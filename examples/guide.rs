//! Compiles the Rust code blocks in the documentation as doctests. `.ci/tutorial` checks those of the tutorial.

#[cfg(doctest)]
mod guide {
    #[doc = include_str!("../README.md")]
    struct Readme;
    #[doc = include_str!("../docs/choosing.md")]
    struct Choosing;
    #[doc = include_str!("../docs/mistakes.md")]
    struct Mistakes;
    #[doc = include_str!("../docs/guide/grains.md")]
    struct Grains;
    #[doc = include_str!("../docs/guide/errors.md")]
    struct Errors;
    #[doc = include_str!("../docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../docs/guide/reads.md")]
    struct Reads;
    #[doc = include_str!("../docs/guide/transactions.md")]
    struct Transactions;
    #[doc = include_str!("../docs/guide/jobs.md")]
    struct Jobs;
    #[doc = include_str!("../docs/guide/queues.md")]
    struct Queues;
    #[doc = include_str!("../docs/guide/job-recipes.md")]
    struct JobRecipes;
    #[doc = include_str!("../docs/guide/atomic.md")]
    struct Atomic;
    #[doc = include_str!("../docs/guide/scheduling.md")]
    struct Scheduling;
    #[doc = include_str!("../docs/guide/collections.md")]
    struct Collections;
    #[doc = include_str!("../docs/guide/queries.md")]
    struct Queries;
    #[doc = include_str!("../docs/guide/tables.md")]
    struct Tables;
    #[doc = include_str!("../docs/guide/streams.md")]
    struct Streams;
    #[doc = include_str!("../docs/guide/topics.md")]
    struct Topics;
    #[doc = include_str!("../docs/guide/live.md")]
    struct Live;
    #[doc = include_str!("../docs/guide/placement.md")]
    struct Placement;
    #[doc = include_str!("../docs/guide/values.md")]
    struct Values;
    #[doc = include_str!("../docs/guide/metadata.md")]
    struct Metadata;
    #[doc = include_str!("../docs/guide/http.md")]
    struct Http;
    #[doc = include_str!("../docs/guide/websockets.md")]
    struct WebSockets;
    #[doc = include_str!("../docs/guide/nodes.md")]
    struct Nodes;
    #[doc = include_str!("../docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../docs/guide/simulation.md")]
    struct Simulation;
    #[doc = include_str!("../docs/guide/retention.md")]
    struct Retention;
    #[doc = include_str!("../docs/guide/changing.md")]
    struct Changing;
    #[doc = include_str!("../docs/guide/contract.md")]
    struct Contract;
    #[doc = include_str!("../docs/guide/trait-grains.md")]
    struct TraitGrains;
    #[doc = include_str!("../docs/guide/grpc.md")]
    struct Grpc;
    #[doc = include_str!("../docs/operations/seeds.md")]
    struct Seeds;
    #[doc = include_str!("../docs/operations/security.md")]
    struct Security;
    #[doc = include_str!("../docs/operations/postgres-connections.md")]
    struct PostgresConnections;
    #[doc = include_str!("../docs/operations/monitoring.md")]
    struct Monitoring;
    #[doc = include_str!("../docs/operations/storage.md")]
    struct Storage;
    #[doc = include_str!("../docs/migrating/from-protoactor-go.md")]
    struct FromProtoactorGo;
    #[doc = include_str!("../docs/migrating/from-ractor.md")]
    struct FromRactor;
    #[doc = include_str!("../docs/migrating/from-trait-grains.md")]
    struct FromTraitGrains;
    #[doc = include_str!("../docs/configuration.md")]
    struct Configuration;
    #[doc = include_str!("../docs/legacy.md")]
    struct Legacy;
    #[doc = include_str!("../docs/writing-a-backend.md")]
    struct WritingABackend;
    #[doc = include_str!("../macros/src/example.md")]
    struct Macro;
    #[doc = include_str!("../macros/src/value/example.md")]
    struct ValueMacro;
}

#[cfg(test)]
mod tests {
    use std::fs::read_to_string;
    use std::path::Path;

    #[test]
    fn each_page_with_code_is_compiled() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        let entries = include_str!("../docs/SUMMARY.md").lines();
        let pages = entries.filter_map(|entry| entry.split_once("](")?.1.strip_suffix(')'));
        for page in pages.filter(|page| !page.starts_with("tutorial/")) {
            let text = read_to_string(docs.join(page)).unwrap();
            let has_code =
                text.lines().map(str::trim).any(|line| line.starts_with("```rust") && line != "```rust,ignore");
            let is_compiled = include_str!("guide.rs").contains(&format!("#[doc = include_str!(\"../docs/{page}\")]"));
            assert!(is_compiled || !has_code, "add {page} to the module `guide`");
        }
    }

    #[test]
    fn guide_code_matches_the_example_files() {
        let (_, build) = include_str!("build.rs").split_once("\n\n").unwrap();
        assert!(include_str!("../docs/guide/proto.md").contains(build));
        // The page imports the tutorial's grain instead of defining one.
        let (_, replica) = include_str!("containers/replica.rs").split_once("#[global_allocator]").unwrap();
        assert!(include_str!("../docs/guide/nodes.md").contains(replica));
        assert!(include_str!("../docs/operations/seeds.md").contains(include_str!("containers/member.rs")));
    }
}
