package io.understudy.jms;

import jakarta.jms.JMSException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.transaction.xa.XAException;

/** Creates XA exceptions, also from the broker's rejections. */
final class Failures {
  static final System.Logger LOG = System.getLogger("io.understudy.jms");

  /** Qpid shows an error's condition only at the end of the message. */
  private static final Pattern ANSWER = Pattern.compile("(?s)(.*) \\[condition = understudy:xa:(-?\\d{1,3})]");

  private Failures() {}

  static XAException of(int code, String text) {
    XAException error = new XAException(text);
    error.errorCode = code;
    return error;
  }

  static XAException of(int code, String text, Exception cause) {
    return (XAException) of(code, text + ": " + cause.getMessage()).initCause(cause);
  }

  static XAException noUnpreparedBranch(BranchId id) {
    return of(XAException.XAER_NOTA, "this session has no unprepared branch " + id);
  }

  /** The exception's class proves nothing: the failover transport reports a lost answer as a rollback. */
  static XAException answerIn(JMSException error) {
    Matcher answer = ANSWER.matcher(String.valueOf(error.getMessage()));
    return answer.matches()
        ? of(Integer.parseInt(answer.group(2)), answer.group(1))
        : of(XAException.XAER_RMFAIL, "the XA request has had no answer", error);
  }

  /** For callers that have a more important result to report. */
  static void close(AutoCloseable resource) {
    try {
      resource.close();
    } catch (Exception error) {
      LOG.log(System.Logger.Level.DEBUG, "could not close a session or connection", error);
    }
  }
}
