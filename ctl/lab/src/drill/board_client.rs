//! The protocol's client for one board, with its encryption.

use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::encryption::{Channel, SendToBoard};
use cluster_proto::ids::{BoardId, BoardSet, Micros};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::node::FrameKey;
use cluster_proto::wire::auth::ClusterKey;
use hearth_pack::secret;

/// Asks one board one question at a time. Its methods are those of [`Client`].
pub struct BoardClient {
    client: Client<ClusterKey>,
    channel: Box<Channel>,
}

impl BoardClient {
    pub fn new(key: &FrameKey, board: BoardId) -> Result<Self, String> {
        let (auth, only) = (ClusterKey::new(&key.key), BoardSet(board.bit()));
        let client = Client::new(auth, &key.key, key.cluster, only, secret::random_number()?);
        let seed = secret::random_bytes()?;
        let channel = Box::new(Channel::new(&client, key, seed, false));
        Ok(Self { client, channel })
    }

    pub fn ask(&mut self, now: Micros, question: Question, send: &mut SendToBoard<'_>) {
        let ask =
            |client: &mut Client<_>, send: &mut SendToBoard<'_>| client.ask(now, question, send);
        self.channel.drive(&mut self.client, now, send, ask);
    }

    pub fn deadline(&self) -> Option<Micros> {
        self.client.deadline()
    }

    /// A question that stays unanswered is dropped. The viewer asks it again with its next look.
    pub fn tick(&mut self, now: Micros, send: &mut SendToBoard<'_>) {
        let tick = |client: &mut Client<_>, send: &mut SendToBoard<'_>| client.tick(now, send).ok();
        self.channel.drive(&mut self.client, now, send, tick);
    }

    pub fn receive<'a>(
        &mut self,
        now: Micros,
        datagram: &'a [u8],
        buffer: &'a mut [u8; MAX_FRAME],
        send: &mut SendToBoard<'_>,
    ) -> Option<Reply<'a>> {
        self.channel
            .receive(&mut self.client, now, datagram, buffer, send)
    }
}
