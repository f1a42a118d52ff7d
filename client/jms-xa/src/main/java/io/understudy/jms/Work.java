package io.understudy.jms;

import jakarta.jms.JMSException;

/** A send or an acknowledgement. */
interface Work {
  void run() throws JMSException;
}
