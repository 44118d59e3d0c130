//! Maintenance calls, and members that are reached through a tunnel.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{etcd::EtcdFailure, ids::MemberId, time::Time};
use etcd_operator_etcd::{
    Channels, Deadlines, Dialer, Etcd, EtcdMaintenance, EtcdReads as _, EtcdWrites as _, Stream, Tunnel,
};
use tokio::net::TcpStream;
use tonic::Code;

use crate::fake::{Answer, Fake, etcd};

const LIMIT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_snapshot_arrives_in_its_parts_and_a_refusal_is_etcds_own() {
    let fake = Fake::voter(1).await;
    let etcd = etcd(None);
    let mut snapshot = etcd.snapshot(&fake.target()).await.unwrap();
    let mut parts = Vec::new();
    while let Some(chunk) = snapshot.next().await.unwrap() {
        parts.push((chunk.bytes, chunk.remaining));
    }
    assert_eq!(parts, [(b"data".to_vec(), 4), (b"base".to_vec(), 0)]);
    fake.answer("Snapshot", Answer::Fail(Code::Unauthenticated, "etcdserver: invalid auth token"));
    assert!(matches!(etcd.snapshot(&fake.target()).await.unwrap_err(), EtcdFailure::Auth(..)));
}

#[tokio::test]
async fn an_alarm_is_listed_until_it_is_disarmed() {
    let fake = Fake::voter(1).await;
    let (etcd, target) = (etcd(None), fake.target());
    let alarms = etcd.alarms(&target, LIMIT).await.unwrap();
    assert_eq!((alarms[0].kind, alarms[0].member), ("NOSPACE", MemberId(1)));
    etcd.disarm(&target, &alarms[0], LIMIT).await.unwrap();
    assert!(etcd.alarms(&target, LIMIT).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_defragmentation_that_lasts_too_long_is_ambiguous() {
    let fake = Fake::voter(1).await;
    let (etcd, target) = (etcd(None), fake.target());
    etcd.defragment(&target, LIMIT).await.unwrap();
    etcd.compact(&target, LIMIT).await.unwrap();
    fake.answer("Defragment", Answer::Hang);
    let failure = etcd.defragment(&target, Duration::from_millis(200)).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::Ambiguous(_)), "{failure:?}");
}

#[tokio::test]
async fn the_operator_defragments_the_member_that_is_meant_and_no_other() {
    let fake = Fake::voter(1).await;
    let maintenance: &dyn EtcdMaintenance = &etcd(None);
    maintenance.defragment(&fake.target(), LIMIT).await.unwrap();
    let mut another = fake.target();
    another.expected.member_id = Some(MemberId(7));
    let failure = maintenance.defragment(&another, LIMIT).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::WrongPeer(_)), "{failure:?}");
    assert_eq!(fake.count("Defragment"), 1);
}

#[tokio::test]
async fn the_alarm_is_disarmed_through_the_next_voter_if_one_does_not_answer() {
    let (mute, fake) = (Fake::voter(2).await, Fake::voter(1).await);
    mute.answer("Alarms", Answer::Fail(Code::Unavailable, "etcdserver: no leader"));
    let maintenance: &dyn EtcdMaintenance = &etcd(None);
    maintenance.disarm_nospace(&[mute.target(), fake.target()]).await.unwrap();
    assert!(etcd(None).alarms(&fake.target(), LIMIT).await.unwrap().is_empty());
}

#[tokio::test]
async fn through_a_tunnel_a_member_is_reached_whose_address_leads_nowhere() {
    let fake = Fake::voter(1).await;
    let there = fake.address;
    let tunnel = Tunnel::new(move |_| {
        Box::pin(async move { Ok(Box::new(TcpStream::connect(there).await?) as Box<dyn Stream>) })
    });
    let dialer = Dialer::new(Deadlines::default(), Arc::new(None)).through(tunnel);
    let etcd = Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(7)));
    let mut target = fake.target();
    target.address = "192.0.2.1:2379".parse().unwrap();
    assert!(etcd.probe(&target).await.serves());
    etcd.remove(&[target], MemberId(9)).await.unwrap();
    assert_eq!(fake.count("MemberRemove"), 1);
}

#[tokio::test]
async fn members_are_compared_at_a_revision_that_all_have_and_who_does_not_answer_is_left_out() {
    let (a, b, mute) = (Fake::voter(1).await, Fake::voter(2).await, Fake::voter(3).await);
    mute.answer("Status", Answer::Fail(Code::Unavailable, "etcdserver: no leader"));
    let maintenance: &dyn EtcdMaintenance = &etcd(None);
    let hashes = maintenance.compare_hashes(&[a.target(), b.target(), mute.target()], LIMIT).await;
    let found: Vec<_> = hashes.iter().map(|h| (h.member.as_str(), h.hash, h.latest, h.compacted)).collect();
    assert_eq!(found, [("m-1", 11, 11, 3), ("m-2", 11, 12, 3)]);
    // Another process has the address by now.
    let mut other = a.target();
    other.expected.member_id = Some(MemberId(7));
    assert_eq!(maintenance.compare_hashes(&[other], LIMIT).await, []);
}
