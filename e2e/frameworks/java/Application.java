package frameworks;

import java.util.List;

/**
 * An order system in one framework. A producer sends orders, a worker answers each with a receipt, and a collector consumes the
 * receipts. They share connections wherever the framework does so by default.
 */
interface Application {
  /** Sends an order, and tells the ledger whether it was accepted or refused. It may do so after it has returned. */
  void submit(String order);

  void startWorker() throws Exception;

  void startCollector() throws Exception;

  /** Closes the consumers, so that any unacknowledged message returns to its queue. */
  void stop() throws Exception;

  /** Whether the worker handles an order again if its receipt is refused. */
  default boolean isTransacted() {
    return false;
  }

  /** Whether a send to a full queue waits or is repeated without an error for the application. */
  default boolean hidesRefusals() {
    return false;
  }

  /** Whether a transaction times out if an alarm blocks its send for long. */
  default boolean timesOut() {
    return false;
  }

  /** Whether the worker also sends each order to the audit queue. */
  default boolean audits() {
    return false;
  }

  /** An addition to the line with the result. */
  default String remark() {
    return "";
  }

  /** Where an application runs. {@code broker} is "understudy" or "artemis". An address is HOST:PORT, and a pair has two. */
  record Setting(String broker, List<String> addresses, String orders, String receipts, String audit, Ledger ledger) {
    static final String USER = "guest";
    static final String PASSWORD = "guest";

    boolean isPair() {
      return addresses.size() > 1;
    }

    /** For Qpid JMS. */
    String url() {
      String urls = "amqp://" + String.join(",amqp://", addresses);
      return isPair() ? "failover:(" + urls + ")" : urls;
    }

    /** For Artemis' own client. */
    String coreUrl() {
      String urls = "tcp://" + String.join(",tcp://", addresses);
      return isPair() ? "(" + urls + ")?ha=true&reconnectAttempts=-1" : urls;
    }
  }
}
