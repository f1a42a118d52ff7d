package frameworks;

import io.smallrye.mutiny.Multi;
import io.smallrye.mutiny.Uni;
import io.smallrye.reactive.messaging.MutinyEmitter;
import jakarta.enterprise.context.Dependent;
import jakarta.enterprise.inject.se.SeContainer;
import jakarta.enterprise.inject.se.SeContainerInitializer;
import jakarta.inject.Inject;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.eclipse.microprofile.reactive.messaging.Channel;
import org.eclipse.microprofile.reactive.messaging.Message;

/** Four channels of the AMQP connector in a Weld container. A consumer acknowledges a message when it has finished with it. */
final class SmallRyeApplication implements Application {
  private final Ledger ledger;
  private final SeContainer container;
  private final Channels channels;
  private final AtomicInteger acknowledged = new AtomicInteger();

  /** An incoming channel attaches when it gets its subscriber. */
  @Dependent
  static class Channels {
    @Inject
    @Channel("submitted")
    MutinyEmitter<String> submitted;

    @Inject
    @Channel("orders")
    Multi<Message<String>> orders;

    @Inject
    @Channel("issued")
    MutinyEmitter<String> issued;

    @Inject
    @Channel("receipts")
    Multi<Message<String>> receipts;
  }

  SmallRyeApplication(Setting setting) {
    ledger = setting.ledger();
    // The connector takes only one address. The backup of a pair also listens there after a failover.
    String[] address = setting.addresses().get(0).split(":");
    System.setProperty("amqp-host", address[0]);
    System.setProperty("amqp-port", address[1]);
    System.setProperty("amqp-username", Setting.USER);
    System.setProperty("amqp-password", Setting.PASSWORD);
    configure("outgoing.submitted", setting.orders());
    configure("incoming.orders", setting.orders());
    configure("outgoing.issued", setting.receipts());
    configure("incoming.receipts", setting.receipts());
    container = SeContainerInitializer.newInstance().addBeanClasses(Channels.class).initialize();
    channels = container.select(Channels.class).get();
  }

  @Override
  public void submit(String order) {
    try {
      channels.submitted.sendAndAwait(order);
      ledger.accepted.add(order);
    } catch (RuntimeException refusal) {
      ledger.refuse(order, refusal);
    }
  }

  @Override
  public void startWorker() {
    consume(channels.orders, order -> {
      ledger.handle(order);
      return channels.issued.send(order);
    });
  }

  @Override
  public void startCollector() {
    consume(channels.receipts, receipt -> {
      ledger.collected.add(receipt);
      return Uni.createFrom().voidItem();
    });
  }

  /** The container does not wait for the acknowledgements of the last messages. */
  @Override
  public void stop() throws Exception {
    Scenarios.await("the last acknowledgements", () -> acknowledged.get() >= ledger.handled.size() + ledger.collected.size());
    container.close();
  }

  @Override
  public boolean hidesRefusals() {
    return true;
  }

  private static void configure(String channel, String queue) {
    System.setProperty("mp.messaging." + channel + ".connector", "smallrye-amqp");
    System.setProperty("mp.messaging." + channel + ".address", queue);
  }

  private void consume(Multi<Message<String>> messages, Function<String, Uni<Void>> work) {
    messages.call(message -> work.apply(message.getPayload()).chain(() -> Uni.createFrom().completionStage(message.ack())))
        .subscribe().with(message -> acknowledged.incrementAndGet(), ledger::fail);
  }
}
