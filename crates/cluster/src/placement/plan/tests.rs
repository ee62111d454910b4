//! Plans are carried out until there is nothing left to do, and judged by what came of it.

use proptest::prelude::*;

use super::*;

const LIMITS: Limits = Limits { incoming_max: 2, is_rebalancing: true };

fn site(id: u64, zone: &str) -> Site {
    Site { id: NodeId(id), zone: zone.to_owned(), is_leaving: false, health: Health::Live }
}

fn sites(count: u64) -> Vec<Site> {
    (1..=count).map(|id| site(id, "")).collect()
}

fn shard(id: u32, nodes: &[u64]) -> Copies {
    let copies = nodes.iter().map(|node| (NodeId(*node), Standing::Voter)).collect();
    Copies { shard: ShardId(id), copies, wanted: 3, is_heavy: true }
}

/// What the leader of the shard makes of a step, all at once.
fn carry_out(shard: &mut Copies, step: &Step) {
    for stays in &step.stays {
        shard.copies.iter_mut().filter(|(node, _)| *node == stays.0).for_each(|copy| *copy = *stays);
    }
    shard.copies.retain(|(node, _)| !step.leaves.contains(node));
    shard.copies.extend(step.enters.map(|node| (node, Standing::Voter)));
    settle(shard);
}

fn settle(shard: &mut Copies) {
    shard.copies.retain(|(_, standing)| *standing != Standing::Outgoing);
    shard.copies.iter_mut().for_each(|(_, standing)| *standing = Standing::Voter);
}

fn alive(sites: &[Site], shard: &Copies) -> usize {
    let is_alive = |node: NodeId| sites.iter().any(|site| site.id == node && site.health < Health::Away);
    let whole = shard.copies.iter().filter(|(_, standing)| *standing != Standing::Incoming);
    whole.filter(|(node, _)| is_alive(*node)).count()
}

/// Carries out plans until there is nothing to do; returns how many copies moved.
fn run(sites: &[Site], shards: &mut [Copies]) -> usize {
    let mut moves = 0;
    for _ in 0..1000 {
        let steps = plan(sites, shards, LIMITS);
        if steps.is_empty() && shards.iter().all(Copies::is_at_rest) {
            return moves;
        }
        let mut incoming: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut busy = BTreeSet::new();
        for step in &steps {
            assert!(busy.insert(step.shard), "one step per shard: {steps:?}");
            let after = shards.iter_mut().find(|shard| shard.shard == step.shard).unwrap();
            let before = after.clone();
            carry_out(after, step);
            let nodes: BTreeSet<_> = after.nodes().collect();
            assert_eq!(nodes.len(), after.copies.len(), "{step:?}");
            assert!(alive(sites, after) >= alive(sites, &before).min(before.wanted), "{before:?} {step:?}");
            if let Some(node) = step.enters {
                moves += 1;
                *incoming.entry(node).or_default() += usize::from(before.is_heavy);
            }
        }
        shards.iter_mut().for_each(settle);
        assert!(incoming.values().all(|count| *count <= LIMITS.incoming_max), "{steps:?}");
        assert!(incoming.values().sum::<usize>() <= under_way_max(sites.len()), "{steps:?}");
    }
    panic!("it does not end: {:?}", plan(sites, shards, LIMITS));
}

fn loads(sites: &[Site], shards: &[Copies]) -> Vec<usize> {
    let load = |site: &Site| shards.iter().filter(|shard| shard.is_heavy && shard.has(site.id)).count();
    sites.iter().map(load).collect()
}

/// How crowded the zones of these nodes are, less being better.
fn crowding(sites: &[Site], nodes: &[NodeId]) -> usize {
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    for site in sites.iter().filter(|site| nodes.contains(&site.id)) {
        *zones.entry(&site.zone).or_default() += 1;
    }
    zones.values().map(|count| count * count).sum()
}

/// Tries every choice of `count` nodes.
fn least_crowding(sites: &[Site], count: usize) -> usize {
    let choices = 0_u32..1 << sites.len();
    let chosen = |choice: u32| sites.iter().enumerate().filter(move |(at, _)| choice >> at & 1 == 1);
    let choices = choices.filter(|choice| choice.count_ones() as usize == count);
    choices
        .map(|choice| crowding(sites, &chosen(choice).map(|(_, site)| site.id).collect::<Vec<_>>()))
        .min()
        .expect("as many nodes as copies")
}

fn any_site(id: u64) -> impl Strategy<Value = Site> {
    let health =
        prop_oneof![8 => Just(Health::Live), 1 => Just(Health::Full), 1 => Just(Health::Away), 1 => Just(Health::Lost)];
    (prop::sample::select(vec!["a", "b", "c", "d"]), prop::bool::weighted(0.1), health)
        .prop_map(move |(zone, is_leaving, health)| Site { id: NodeId(id), zone: zone.to_owned(), is_leaving, health })
}

fn any_cluster() -> impl Strategy<Value = (Vec<Site>, Vec<Copies>)> {
    (1_u64..9).prop_flat_map(|count| {
        let nodes: Vec<u64> = (1..=count).collect();
        let standing =
            prop_oneof![6 => Just(Standing::Voter), 1 => Just(Standing::Incoming), 1 => Just(Standing::Outgoing)];
        let copies = prop::sample::subsequence(nodes, 1..=count as usize);
        let copies = copies.prop_flat_map(move |nodes| {
            prop::collection::vec(standing.clone(), nodes.len()).prop_map(move |standings| {
                let mut copies: Vec<_> = nodes.iter().copied().map(NodeId).zip(standings).collect();
                copies[0].1 = Standing::Voter;
                copies
            })
        });
        let shards = prop::collection::vec(copies, 1..12).prop_map(|all| {
            let shard = |(id, copies)| Copies { shard: ShardId(id), copies, wanted: 3, is_heavy: id > 0 };
            (0..).zip(all).map(shard).collect()
        });
        ((1..=count).map(any_site).collect::<Vec<_>>(), shards)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn every_cluster_comes_to_rest_as_well_off_as_it_can_be((mut sites, mut shards) in any_cluster()) {
        run(&sites, &mut shards);
        let is_fit = |site: &&Site| site.health == Health::Live && !site.is_leaving;
        for shard in shards.iter().filter(|shard| alive(&sites, shard) * 2 > shard.copies.len()) {
            let spare = sites.iter().filter(is_fit).filter(|site| !shard.has(site.id)).count();
            let gone = sites.iter().filter(|site| site.is_leaving || site.health == Health::Lost);
            prop_assert!(spare == 0 || gone.filter(|site| shard.has(site.id)).count() == 0, "{:?}", shard);
            let is_uncertain = sites.iter().any(|site| site.health == Health::Away && shard.has(site.id));
            prop_assert!(is_uncertain || shard.copies.len() == 3 || shard.copies.len() < 3 && spare == 0, "{:?}", shard);
        }
        // All is well again.
        for site in &mut sites {
            (site.health, site.is_leaving) = (Health::Live, false);
        }
        run(&sites, &mut shards);
        for shard in &shards {
            prop_assert_eq!(shard.copies.len(), 3.min(sites.len()));
            let nodes: Vec<_> = shard.nodes().collect();
            prop_assert_eq!(crowding(&sites, &nodes), least_crowding(&sites, nodes.len()), "{:?}", shard);
        }
        for site in &mut sites {
            site.zone.clear();
        }
        run(&sites, &mut shards);
        let loads = loads(&sites, &shards);
        prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{:?}", loads);
    }
}

#[test]
fn a_new_node_gets_its_share_and_no_more() {
    let mut shards: Vec<_> = (1..=64).map(|id| shard(id, &[1, 2, 3])).collect();
    assert_eq!(run(&sites(3), &mut shards), 0);
    assert_eq!(run(&sites(4), &mut shards), 48);
    assert_eq!(loads(&sites(4), &shards), [48; 4]);
}

#[test]
fn who_leaves_or_is_lost_is_replaced_and_who_is_away_is_waited_for() {
    let mut all = sites(4);
    let shards = [shard(1, &[1, 2, 3]), shard(2, &[2, 3, 4])];
    let steps = |sites: &[Site]| plan(sites, &shards, Limits { is_rebalancing: false, ..LIMITS });
    all[0].health = Health::Away;
    assert_eq!(steps(&all), []);
    all[0].health = Health::Lost;
    let replaced =
        Step { shard: ShardId(1), enters: Some(NodeId(4)), leaves: vec![NodeId(1)], stays: vec![], why: Why::Replaced };
    assert_eq!(steps(&all), std::slice::from_ref(&replaced));
    (all[0].health, all[0].is_leaving) = (Health::Live, true);
    assert_eq!(steps(&all), [replaced]);
    // There is nobody who could take it.
    all[3].health = Health::Full;
    assert_eq!(steps(&all), []);
}

#[test]
fn a_move_to_a_dead_node_is_undone() {
    let mut all = sites(4);
    all[3].health = Health::Away;
    let mut moving = shard(1, &[1, 2, 3, 4]);
    (moving.copies[2].1, moving.copies[3].1) = (Standing::Outgoing, Standing::Incoming);
    let steps = plan(&all, &[moving], LIMITS);
    let undone = Step {
        shard: ShardId(1),
        enters: None,
        leaves: vec![NodeId(4)],
        stays: vec![(NodeId(3), Standing::Voter)],
        why: Why::GivenUp,
    };
    assert_eq!(steps, [undone]);
}

#[test]
fn who_was_to_leave_stays_for_one_that_is_lost() {
    let mut all = sites(4);
    let mut leaving = shard(1, &[1, 2, 3, 4]);
    leaving.copies[3].1 = Standing::Outgoing;
    all[0].health = Health::Away;
    assert_eq!(plan(&all, &[leaving.clone()], LIMITS), []);
    all[0].health = Health::Lost;
    let kept = Step {
        shard: ShardId(1),
        enters: None,
        leaves: vec![NodeId(1)],
        stays: vec![(NodeId(4), Standing::Incoming)],
        why: Why::Replaced,
    };
    assert_eq!(plan(&all, std::slice::from_ref(&leaving), LIMITS), std::slice::from_ref(&kept));
    all[3].health = Health::Away;
    assert_eq!(plan(&all, std::slice::from_ref(&leaving), LIMITS), [], "it may come back");
    all[3].health = Health::Lost;
    assert_eq!(plan(&all, std::slice::from_ref(&leaving), LIMITS), [Step { stays: vec![], ..kept }]);
    (all[1].health, all[2].health) = (Health::Lost, Health::Lost);
    assert_eq!(plan(&all, &[leaving], LIMITS), [], "nobody else is left");
}

#[test]
fn a_full_node_holds_up_no_replacement() {
    let site = |id, health| Site { id: NodeId(id), zone: id.to_string(), is_leaving: false, health };
    let mut sites: Vec<_> = (1..=5).map(|id| site(id, Health::Live)).collect();
    sites[4].health = Health::Full;
    sites[3].health = Health::Lost;
    let shard = |number, copies: &[(u64, Standing)]| Copies {
        shard: ShardId(number),
        copies: copies.iter().map(|(node, standing)| (NodeId(*node), *standing)).collect(),
        wanted: 3,
        is_heavy: true,
    };
    use Standing::{Incoming, Outgoing, Voter};
    let stuck = [(1, Voter), (2, Voter), (3, Outgoing), (5, Incoming)];
    let shards = [shard(1, &stuck), shard(2, &stuck), shard(3, &[(1, Voter), (2, Voter), (4, Voter)])];
    let steps = plan(&sites, &shards, LIMITS);
    assert!(steps.iter().any(|step| step.enters == Some(NodeId(3))), "{steps:?}");
}
