//! A minimal operator's tool, with which a test sends commands and service messages to boards.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::ids::{BoardId, BoardSet, Micros};
use cluster_proto::node::FrameKey;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Operation;
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::codec::Writer;
use cluster_proto::wire::frame::MAX_BODY;

use crate::network::Network;

/// The protocol's client, attached to the in-memory network.
pub(crate) struct Operator(Client<ClusterKey>);

fn sender(now: Micros, network: &mut Network) -> impl FnMut(BoardId, &[u8]) {
    move |board, frame| {
        let to = Destination::One(network.endpoints()[board.at()]);
        network.send(now, Operator::ENDPOINT, to, frame);
    }
}

impl Operator {
    pub const ENDPOINT: Endpoint = Endpoint {
        address: [10, 7, 0, 254],
        port: 4_711,
        station: [0; 6],
    };
    const ENTROPY: u64 = 77;

    pub fn new(key: &FrameKey, boards: BoardSet) -> Self {
        Self(Client::new(
            ClusterKey::new(&key.key),
            &key.key,
            key.cluster,
            boards,
            Self::ENTROPY,
        ))
    }

    pub fn submit(&mut self, now: Micros, operation: Operation, network: &mut Network) {
        self.0
            .ask(now, Question::Order(operation), &mut sender(now, network));
    }

    pub fn send(
        &mut self,
        now: Micros,
        board: BoardId,
        message: &ServiceMessage<'_>,
        network: &mut Network,
    ) -> bool {
        let mut buffer = [0; MAX_BODY];
        let mut writer = Writer::new(&mut buffer);
        message.put(&mut writer).expect("the message fits a frame");
        self.0
            .send_service_message(board, writer.bytes(), &mut sender(now, network))
    }

    pub fn receive<'a>(
        &mut self,
        now: Micros,
        frame: &'a [u8],
        network: &mut Network,
    ) -> Option<Reply<'a>> {
        self.0.receive(now, frame, &mut sender(now, network))
    }

    pub fn deadline(&self) -> Option<Micros> {
        self.0.deadline()
    }

    pub fn tick(&mut self, now: Micros, network: &mut Network) {
        self.0
            .tick(now, &mut sender(now, network))
            .expect("a board answers the operator");
    }
}
