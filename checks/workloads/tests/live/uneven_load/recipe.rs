use gristmill::ClusterContext;

/// Each member calls this every second, for example with the number of its players.
async fn report_load(context: &ClusterContext, load: u64) {
    if let Err(error) = context.gossip().set("load", &load).await {
        eprintln!("failed to report the load: {error}");
    }
}

/// Chooses among four random, unused names.
async fn choose_name(context: &ClusterContext, names: [String; 4]) -> String {
    let loads = context.gossip().get::<u64>("load").await.unwrap_or_default();
    let load_of_owner = |name: &String| loads.get(&context.owner(("room", name.as_str()))?.id);
    names.into_iter().min_by_key(load_of_owner).unwrap_or_default()
}
