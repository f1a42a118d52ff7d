package io.understudy.jms;

import jakarta.jms.IllegalStateException;

/** The state of a session or its branch forbids a send or an acknowledgement, which has not been started. */
final class Refusal extends IllegalStateException {
  private static final long serialVersionUID = 1;

  Refusal(String reason) {
    super(reason);
  }
}
