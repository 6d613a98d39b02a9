import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.commands.ProtocolCommand;

public class Lock {
    enum Command implements ProtocolCommand {
        LOCK, RENEW, RELEASE;

        public byte[] getRaw() {
            return name().getBytes(UTF_8);
        }
    }

    public static void main(String[] args) {
        int port = Integer.parseInt(System.getenv().getOrDefault("HOLDFAST_REDIS_PORT", "4654"));
        try (var locks = new Jedis("127.0.0.1", port)) {
            // A blocking command is exempt from the read timeout, which is 2 seconds by default.
            var lease = (List<?>) locks.sendBlockingCommand(Command.LOCK, "orders/42", "TTL", "60000", "WAIT", "30000");
            if (lease == null) {
                throw new IllegalStateException("orders/42 is busy");
            }
            var id = (byte[]) lease.get(0);
            try {
                System.out.println("working with fencing token " + new String((byte[]) lease.get(1), UTF_8));
                locks.sendCommand(Command.RENEW, id); // throws JedisDataException if the lock was lost
            } finally {
                locks.sendCommand(Command.RELEASE, id);
            }
        }
    }
}
