package io.understudy.jms;

import java.util.ArrayList;
import java.util.List;

/** The messages that a branch has sent, for as long as another session may have to repeat them. */
final class SendLog {
  /** Bounds the heap that every sending branch needs for a join that may never come. */
  static final int MAX_BYTES = 16 << 20;

  private final List<EncodedMessage> messages = new ArrayList<>();
  private long bytes;
  private boolean isComplete = true;

  void add(EncodedMessage message) {
    bytes += message.payload().readableBytes();
    if (isComplete && bytes <= MAX_BYTES) {
      messages.add(message);
    } else {
      drop();
    }
  }

  /** Frees the messages, and keeps no later ones. */
  void drop() {
    isComplete = false;
    messages.clear();
  }

  boolean isComplete() {
    return isComplete;
  }

  List<EncodedMessage> messages() {
    return messages;
  }
}
