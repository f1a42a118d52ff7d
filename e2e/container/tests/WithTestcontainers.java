import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Set;
import org.testcontainers.containers.RabbitMQContainer;
import org.testcontainers.utility.DockerImageName;

/** Sets up a broker with Testcontainers' RabbitMQ module, and prints a message that has passed through it. */
public final class WithTestcontainers {
    private WithTestcontainers() {}

    // The methods that run rabbitmqadmin are deprecated, but common.
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        DockerImageName image = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("rabbitmq");
        try (RabbitMQContainer broker = new RabbitMQContainer(image)) {
            broker.withPluginsEnabled("rabbitmq_shovel")
                    .withVhost("shop")
                    .withUser("app", "secret", Set.of("management"))
                    .withPermission("shop", "app", ".*", ".*", ".*")
                    .withExchange("shop", "events", "fanout")
                    .withQueue("shop", "orders")
                    .withBinding("shop", "events", "orders")
                    .withPolicy("shop", "newest", "^orders$", Map.of("max-length", 1))
                    .start();
            ConnectionFactory factory = new ConnectionFactory();
            factory.setUri(broker.getAmqpUrl());
            factory.newConnection().close();
            factory.setVirtualHost("shop");
            factory.setUsername("app");
            factory.setPassword("secret");
            try (Connection connection = factory.newConnection()) {
                Channel channel = connection.createChannel();
                channel.confirmSelect();
                for (String body : new String[] {"first", "second"}) {
                    byte[] bytes = body.getBytes(StandardCharsets.UTF_8);
                    channel.basicPublish("events", "", MessageProperties.PERSISTENT_BASIC, bytes);
                }
                channel.waitForConfirmsOrDie(30_000);
                System.out.println(new String(channel.basicGet("orders", true).getBody(), StandardCharsets.UTF_8));
            }
        }
    }
}
