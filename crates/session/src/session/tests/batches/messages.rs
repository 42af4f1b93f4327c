//! Messages and the connection's own commands between the writes of a batch.

use super::*;
use crate::session::hub_ops::HubOp;

impl Client {
    /// Starts the publications that may leave now, answers them, and returns their number.
    fn publish(&mut self) -> usize {
        let mut count = 0;
        while let Some((ticket, HubOp::Publish(message))) = self.session.take_hub_op() {
            self.session.published(&message);
            self.session.answer(ticket, b":0\r\n");
            count += 1;
        }
        count
    }
}

#[test]
fn a_message_leaves_once_the_writes_around_it_are_answered() {
    let mut client = Client::new().warmed_up();
    let sent = client.send("SET a 1;PUBLISH c 1;SET b 1;WAIT 1 0;SET c 1;PUBLISH c 2;SET d 1");
    assert_eq!((sent.as_str(), client.publish()), ("[set a, set b, set c, set d]+", 0));
    client.answer_last(&format!("*4\r\n{}", OK.repeat(4)));
    assert_eq!((client.publish(), client.output().as_str()), (2, "+OK :0 +OK :1 +OK :0 +OK"));
}

#[test]
fn no_message_announces_a_write_that_has_failed() {
    let mut client = Client::new().warmed_up();
    client.send("SET a 1;PUBLISH c 1;SET b 1;SET c 1;SET d 1;PUBLISH c 2");
    client.answer_last(&String::from_utf8(error_reply(Failure::Unknown.text(1))).unwrap());
    assert_eq!(
        (client.publish(), client.output().as_str()),
        (0, "-ERR -ERR:TRYAGAIN -ERR -ERR -ERR -ERR:TRYAGAIN")
    );
}

#[test]
fn a_script_that_may_publish_waits_for_the_messages_before_it() {
    let mut client = Client::new().warmed_up();
    let sent = client.send("SET a 1;SET b 1;SET c 1;SET d 1;PUBLISH c 1;EVAL return 1 e");
    assert_eq!(sent, "[set a, set b, set c, set d]+");
    assert_eq!(client.answer_last(&format!("*4\r\n{}", OK.repeat(4))), "");
    assert_eq!((client.publish(), client.take().as_str()), (1, "eval e"));
}
