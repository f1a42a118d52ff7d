import com.rabbitmq.client.AMQP.BasicProperties;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.Delivery;
import com.rabbitmq.client.MessageProperties;
import com.rabbitmq.client.ShutdownSignalException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** The workloads of ../program.py with the RabbitMQ Java client: one connection, and one channel for each role. */
public final class JavaClient {
  private static final int PREFETCH = 50;
  private static final int BATCH = 10;
  private static final int CIRCULATING = 5;
  private static final long PAUSE_MS = 5;

  private static volatile boolean stopping;

  private interface Role {
    void run(Channel channel) throws Exception;
  }

  private JavaClient() {}

  public static void main(String[] arguments) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
    ConnectionFactory factory = new ConnectionFactory();
    factory.setHost("127.0.0.1");
    factory.setPort(Integer.parseInt(arguments[0]));
    factory.setAutomaticRecoveryEnabled(false);
    Connection connection = factory.newConnection();
    connection.addShutdownListener(JavaClient::closed);
    start(connection, JavaClient::publish);
    start(connection, JavaClient::transact);
    for (String workload : List.of("stream", "tx")) {
      start(connection, channel -> receive(channel, workload));
    }
    for (String workload : List.of("rpc", "direct-rpc")) {
      start(connection, channel -> serve(channel, workload));
      start(connection, channel -> call(channel, workload));
    }
    System.in.read();
    stopping = true;
    System.in.readAllBytes();
    connection.close();
  }

  private static void publish(Channel channel) throws Exception {
    String queue = declare(channel, "stream");
    channel.confirmSelect();
    for (int first = 0; !stopping; first += BATCH) {
      for (int number = first; number < first + BATCH; number++) {
        send(channel, queue, number);
      }
      channel.waitForConfirmsOrDie();
      for (int number = first; number < first + BATCH; number++) {
        report("stream", "confirmed", number, false);
      }
      Thread.sleep(PAUSE_MS);
    }
    report("stream", "stopped", 0, false);
  }

  private static void receive(Channel channel, String workload) throws Exception {
    BlockingQueue<Delivery> deliveries = consume(channel, declare(channel, workload), false);
    while (true) {
      Delivery delivery = deliveries.take();
      ack(channel, delivery);
      report(workload, "received", delivery);
    }
  }

  private static void serve(Channel channel, String workload) throws Exception {
    BlockingQueue<Delivery> requests = consume(channel, declare(channel, workload), false);
    while (true) {
      Delivery request = requests.take();
      BasicProperties reply =
          new BasicProperties.Builder().correlationId(request.getProperties().getCorrelationId()).build();
      channel.basicPublish("", request.getProperties().getReplyTo(), reply, request.getBody());
      ack(channel, request);
      report(workload, "served", request);
    }
  }

  private static void call(Channel channel, String workload) throws Exception {
    String requests = declare(channel, workload);
    boolean direct = workload.equals("direct-rpc");
    String replyTo = direct ? "amq.rabbitmq.reply-to" : channel.queueDeclare().getQueue();
    BlockingQueue<Delivery> replies = consume(channel, replyTo, direct);
    for (int number = 0; ; number++) {
      if (stopping) {
        report(workload, "stopped", 0, false);
      } else {
        report(workload, "called", number, false);
        BasicProperties request =
            new BasicProperties.Builder().replyTo(replyTo).correlationId(String.valueOf(number)).build();
        channel.basicPublish("", requests, request, body(number));
      }
      Delivery reply = replies.take();
      if (!String.valueOf(numberOf(reply)).equals(reply.getProperties().getCorrelationId())) {
        throw new IOException("reply " + numberOf(reply) + " has the wrong correlation id");
      }
      if (!direct) {
        ack(channel, reply);
      }
      report(workload, "answered", reply);
      Thread.sleep(PAUSE_MS);
    }
  }

  private static void transact(Channel channel) throws Exception {
    String ring = declare(channel, "tx-ring");
    String output = declare(channel, "tx");
    channel.txSelect();
    for (int number = 0; number < CIRCULATING; number++) {
      send(channel, ring, number);
    }
    channel.txCommit();
    BlockingQueue<Delivery> deliveries = consume(channel, ring, false);
    int retired = 0;
    while (true) {
      Delivery delivery = deliveries.take();
      int number = numberOf(delivery);
      report("tx", "taken", delivery);
      if (number % 4 == 3) {
        ack(channel, delivery);
        send(channel, output, -number);
        channel.txRollback();
        report("tx", "rolled-back", number, false);
      }
      ack(channel, delivery);
      send(channel, output, number);
      // Pausing here makes faults hit open transactions.
      Thread.sleep(PAUSE_MS);
      if (stopping) {
        retired++;
      } else {
        send(channel, ring, number + CIRCULATING);
      }
      channel.txCommit();
      report("tx", "committed", number, false);
      if (retired == CIRCULATING) {
        report("tx", "stopped", 0, false);
      }
    }
  }

  private static void start(Connection connection, Role role) throws IOException {
    Channel channel = connection.createChannel();
    channel.addShutdownListener(JavaClient::closed);
    Thread thread = new Thread(() -> {
      try {
        role.run(channel);
      } catch (Exception error) {
        fail(error);
      }
    });
    thread.setDaemon(true);
    thread.start();
  }

  private static void closed(ShutdownSignalException cause) {
    if (!cause.isInitiatedByApplication()) {
      fail(cause);
    }
  }

  private static void fail(Throwable error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }

  private static String declare(Channel channel, String name) throws IOException {
    return channel.queueDeclare("java." + name, true, false, false, null).getQueue();
  }

  private static BlockingQueue<Delivery> consume(Channel channel, String queue, boolean autoAck) throws IOException {
    BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
    channel.basicQos(PREFETCH);
    channel.basicConsume(
        queue,
        autoAck,
        (tag, delivery) -> deliveries.add(delivery),
        tag -> fail(new IOException("the broker ended the consumer of " + queue)));
    return deliveries;
  }

  private static void send(Channel channel, String queue, int number) throws IOException {
    channel.basicPublish("", queue, MessageProperties.MINIMAL_PERSISTENT_BASIC, body(number));
  }

  private static void ack(Channel channel, Delivery delivery) throws IOException {
    channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
  }

  private static byte[] body(int number) {
    String digits = String.valueOf(number);
    int size = number % 100 == 99 ? 200_000 : 100;
    return (digits + " ".repeat(size - digits.length())).getBytes(StandardCharsets.US_ASCII);
  }

  private static int numberOf(Delivery delivery) throws IOException {
    int number = Integer.parseInt(new String(delivery.getBody(), StandardCharsets.US_ASCII).trim());
    if (!Arrays.equals(delivery.getBody(), body(number))) {
      throw new IOException("the body of message " + number + " is damaged");
    }
    return number;
  }

  private static void report(String workload, String stage, Delivery delivery) throws IOException {
    report(workload, stage, numberOf(delivery), delivery.getEnvelope().isRedeliver());
  }

  private static void report(String workload, String stage, int number, boolean redelivered) {
    System.out.println(workload + " " + stage + " " + number + " " + redelivered);
  }
}
