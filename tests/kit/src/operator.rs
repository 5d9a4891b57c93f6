//! A minimal operator's tool, with which a test sends commands and service messages to boards.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::encryption::Channel;
use cluster_proto::ids::{BoardId, BoardSet, Micros};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::node::FrameKey;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Operation;
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::codec::Writer;
use cluster_proto::wire::frame::MAX_BODY;

use crate::network::Network;

/// The protocol's client, attached to the in-memory network.
pub(crate) struct Operator {
    client: Client<ClusterKey>,
    channel: Box<Channel>,
}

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
        let auth = ClusterKey::new(&key.key);
        let client = Client::new(auth, &key.key, key.cluster, boards, Self::ENTROPY);
        let channel = Box::new(Channel::new(&client, key, [Self::ENTROPY as u8; _], false));
        Self { client, channel }
    }

    fn drive<T>(
        &mut self,
        now: Micros,
        network: &mut Network,
        act: impl FnOnce(&mut Client<ClusterKey>, &mut dyn FnMut(BoardId, &[u8])) -> T,
    ) -> T {
        let send = &mut sender(now, network);
        self.channel
            .drive(&mut self.client, now, send, |client, send| {
                act(client, send)
            })
    }

    pub fn submit(&mut self, now: Micros, operation: Operation, network: &mut Network) {
        let question = Question::Order(operation);
        self.drive(now, network, |client, send| client.ask(now, question, send));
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
        let is_sent = self.drive(now, network, |client, send| {
            client.send_service_message(board, writer.bytes(), send)
        });
        is_sent && self.channel.is_ready(board)
    }

    pub fn receive<'a>(
        &mut self,
        now: Micros,
        frame: &'a [u8],
        buffer: &'a mut [u8; MAX_FRAME],
        network: &mut Network,
    ) -> Option<Reply<'a>> {
        let send = &mut sender(now, network);
        self.channel
            .receive(&mut self.client, now, frame, buffer, send)
    }

    pub fn deadline(&self) -> Option<Micros> {
        self.client.deadline()
    }

    pub fn tick(&mut self, now: Micros, network: &mut Network) {
        self.drive(now, network, |client, send| client.tick(now, send))
            .expect("a board answers the operator");
    }
}
