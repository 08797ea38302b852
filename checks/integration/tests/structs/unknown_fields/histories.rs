//! Two versions take turns to change lists at random. A note may be lost, but never moves to another item.

use rand::prelude::*;
use serde_json::{Value, json};

use super::deploy_all;
use super::programs::new::{Item, ShopClient};
use super::programs::{new, old};
use crate::{builder, stored};

/// There are few, so that the old version sees many items as equal.
const IDS: u32 = 4;

fn ids(list: &[Item]) -> Vec<u32> {
    list.iter().map(|item| item.id).collect()
}

fn edited(list: &[Item], is_new: bool, random: &mut StdRng) -> Vec<Item> {
    let item = Item { id: random.random_range(0..IDS), note: is_new.then(|| random.next_u32().to_string()) };
    if list.is_empty() {
        return vec![item];
    }
    let mut list = list.to_vec();
    let index = random.random_range(0..list.len());
    match random.random_range(0..9) {
        0 => drop(list.remove(index)),
        1 => list[index] = item,
        2 => list.swap(0, index),
        3 => {
            for item in &mut list {
                item.id = (item.id + 1) % IDS;
            }
        }
        4 => {
            list.remove(0);
            list.push(item);
        }
        5 => list.push(item),
        _ => list.insert(index, item),
    }
    list
}

async fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = builder().start().await;
    let context = cluster.member(0).context().clone();
    let mut lists = vec![Vec::new(); 40];
    for is_new in [true, false, true, false, false, true, false] {
        deploy_all(&mut cluster, if is_new { new::kinds() } else { old::kinds() }).await;
        for count in 0..200 {
            let number = random.random_range(0..lists.len());
            let name = number.to_string();
            let shop = ShopClient::new(&context, &name);
            let mut expected = lists[number].clone();
            let next = edited(&expected, is_new, &mut random);
            let mut may_lose = false;
            match random.random_range(0..20) {
                0 => {
                    context.grain(("shop", name.clone())).delete().await.unwrap();
                    expected.clear();
                }
                1..4 => assert!(shop.clear_and_fail().await.is_err()),
                _ if ids(&next) == ids(&expected) => {}
                _ => {
                    shop.set("/list".into(), json!(next)).await.unwrap();
                    expected = next;
                    may_lose = !is_new;
                }
            }
            shop.set("/count".into(), json!(count)).await.unwrap();

            let state = stored(&cluster, "shop", &name).await.unwrap();
            serde_json::from_str::<old::Shop>(&state).unwrap();
            serde_json::from_str::<new::Shop>(&state).unwrap();
            let found: Vec<Item> = serde_json::from_value(state.parse::<Value>().unwrap()["list"].take()).unwrap();
            assert_eq!(ids(&found), ids(&expected), "seed {seed}");
            for (item, right) in found.iter().zip(&expected) {
                let is_right = item.note == right.note || may_lose && item.note.is_none();
                assert!(is_right, "seed {seed}: {} instead of {}", json!(found), json!(expected));
            }
            lists[number] = found;
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn unknown_fields_never_move_to_another_element() {
    run(0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn unknown_fields_never_move_in_many_histories() {
    for seed in 1..=50 {
        run(seed).await;
    }
}
