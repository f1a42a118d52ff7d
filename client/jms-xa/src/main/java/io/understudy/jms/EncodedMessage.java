package io.understudy.jms;

import io.netty.buffer.ByteBuf;
import org.apache.qpid.jms.JmsDestination;
import org.apache.qpid.jms.message.JmsOutboundMessageDispatch;

/** A sent message as Qpid has encoded it. Any session can transfer it, with its ID and timestamps unchanged. */
record EncodedMessage(JmsDestination destination, ByteBuf payload, boolean isAsynchronous) {
  static EncodedMessage of(JmsOutboundMessageDispatch envelope) {
    // A completion listener is called once the broker has the message, which a relay learns by waiting.
    boolean isAsynchronous = envelope.isSendAsync() && !envelope.isCompletionRequired();
    return new EncodedMessage(envelope.getDestination(), (ByteBuf) envelope.getPayload(), isAsynchronous);
  }
}
