//! Bytes as each value of the protocol: what is read is written back the same.
#![no_main]

use std::cell::RefCell;

use cluster_proto::service::ServiceMessage;
use cluster_proto::service::datasets::{DatasetPage, DiskReport};
use cluster_proto::service::diagnostics;
use cluster_proto::service::guest_agent::{GuestAgentRequest, MessagePart};
use cluster_proto::service::jobs::JobRequest;
use cluster_proto::service::load::{BoardLoad, Counts, LoadHistories};
use cluster_proto::service::media;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Draft, Entry, Membership};
use cluster_proto::wire::codec::{Reader, Wire, Writer};
use cluster_proto::wire::message::{Message, read_echoes, read_entries};
use libfuzzer_sys::fuzz_target;

thread_local! {
    static CLUSTER_STATE: RefCell<ClusterState<4, 4, 4>> = const { RefCell::new(ClusterState::new()) };
}

fn same<T: Wire>(data: &[u8]) {
    let mut from = Reader::new(data);
    if let Ok(value) = T::get(&mut from) {
        let mut buffer = vec![0; data.len()];
        let mut to = Writer::new(&mut buffer);
        assert!(value.put(&mut to).is_ok());
        assert_eq!(
            to.bytes(),
            &data[..data.len() - from.left()],
            "one value has one encoding"
        );
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((kind, body)) = data.split_first() else {
        return;
    };
    if let Ok(message) = Message::get(*kind % 18, body) {
        let mut buffer = [0; 4_096];
        let mut to = Writer::new(&mut buffer);
        if message.put(&mut to).is_ok() {
            assert_eq!(to.bytes(), body, "one message has one encoding");
        }
    }
    if let Ok(message) = ServiceMessage::get(data) {
        let mut buffer = vec![0; data.len()];
        assert!(message.put(&mut Writer::new(&mut buffer)).is_ok());
        assert_eq!(buffer, data, "one service message has one encoding");
    }
    same::<Entry>(body);
    same::<Draft>(body);
    same::<Membership>(body);
    same::<BoardLoad>(body);
    same::<LoadHistories>(body);
    same::<Counts>(body);
    same::<JobRequest>(body);
    same::<GuestAgentRequest>(body);
    same::<MessagePart>(body);
    same::<DatasetPage>(body);
    same::<DiskReport>(body);
    same::<media::Reply>(body);
    same::<diagnostics::Request>(body);
    same::<diagnostics::Reply>(body);
    read_echoes(body).for_each(drop);
    read_entries(body).for_each(drop);
    CLUSTER_STATE.with_borrow_mut(|state| {
        state.clear();
        let _ = state.read_page(body);
    });
});
