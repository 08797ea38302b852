//! A supervisor stops a node at once by default, which loses its movable state.

use crate::read_files;

#[test]
fn examples_and_pages_that_supervise_a_node_set_on_stop() {
    let mut files = read_files("examples", "rs");
    files.extend(read_files("docs", "md"));
    files.retain(|file| file.text.contains("spawn_linked") && file.text.contains("ClusterActor"));
    assert!(!files.is_empty(), "no example supervises a node");
    for file in files {
        assert!(file.text.contains("on_stop("), "{} supervises a node without `on_stop`", file.path.display());
    }
}
