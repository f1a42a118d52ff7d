package io.understudy.jms;

import jakarta.jms.JMSException;
import org.apache.qpid.jms.JmsDestination;
import org.apache.qpid.jms.JmsMessageProducer;
import org.apache.qpid.jms.JmsSession;
import org.apache.qpid.jms.message.JmsMessage;
import org.apache.qpid.jms.message.JmsOutboundMessageDispatch;
import org.apache.qpid.jms.meta.JmsProducerId;

/** A producer for the messages that another session has encoded. */
final class Relay extends JmsMessageProducer {
  Relay(JmsProducerId id, JmsSession session, JmsDestination destination) throws JMSException {
    super(id, session, destination);
  }

  JmsOutboundMessageDispatch envelope(EncodedMessage message) throws JMSException {
    JmsOutboundMessageDispatch envelope = new JmsOutboundMessageDispatch();
    // Qpid needs a message to track the send, but transfers only the payload.
    envelope.setMessage((JmsMessage) session.createMessage());
    envelope.setPayload(message.payload());
    envelope.setDestination(message.destination());
    envelope.setSendAsync(message.isAsynchronous());
    envelope.setProducerId(getProducerId());
    envelope.setDispatchId(getNextMessageSequence());
    return envelope;
  }
}
