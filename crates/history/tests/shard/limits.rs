//! The shards of a node share what they know of each namespace's limits.

use cluster::{Constraints, Layer, Setting};

use crate::client::Client;
use crate::world::World;

/// How many signals each of some new workflows takes, on both shards.
async fn signals_taken(client: &Client, round: &str) -> Vec<usize> {
    let mut taken = Vec::new();
    for id in (0..8).map(|number| format!("{round}-{number}")) {
        client.start(&id).await;
        let mut signals = 0;
        while signals < 9 && client.signal(&id, "s").await.is_ok() {
            signals += 1;
        }
        taken.push(signals);
    }
    taken.dedup();
    taken
}

#[test]
fn a_setting_holds_for_its_namespace_on_every_shard_until_it_changes() {
    World::new().live(async |life| {
        let other = life.other_namespace(|_| {}).await;
        let rounds: [(&[(&str, u32)], _); 4] =
            [(&[], [9, 9]), (&[("default", 2)], [2, 9]), (&[("default", 4), ("other", 1)], [4, 1]), (&[], [9, 9])];
        for (round, (limits, expected)) in rounds.into_iter().enumerate() {
            let settings = limits.iter().map(|(namespace, limit)| Setting {
                value: (*limit).into(),
                constraints: Constraints { namespace: Some((*namespace).to_owned()), ..Constraints::default() },
            });
            let settings = [("history.maximumSignalsPerExecution", settings.collect())].into();
            life.namespaces().set_local_dynamic(Layer::File, settings);
            for (client, expected) in [&life.client, &other].into_iter().zip(expected) {
                assert_eq!(signals_taken(client, &round.to_string()).await, [expected], "{limits:?}");
            }
        }
    });
}
