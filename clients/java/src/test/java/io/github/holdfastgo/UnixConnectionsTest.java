package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.DisabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;

@Timeout(60)
@DisabledOnOs(value = OS.WINDOWS, disabledReason = "a private daemon needs Unix")
class UnixConnectionsTest {
  private static final String NO_CONTENT =
      "HTTP/1.0 204 No Content\r\nConnection: keep-alive\r\n\r\n";

  /** Otherwise a process that is out of descriptors could not renew while its waiters wait. */
  @Test
  void onlyAnUrgentRequestTakesTheLastIdleConnection(@TempDir Path directory) throws IOException {
    Path socket = directory.resolve("socket");
    var connections = new UnixConnections(socket);
    Threads.WORKERS.submit(
        () -> {
          connections.serve();
          return null;
        });
    try (var daemon = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
      daemon.bind(UnixDomainSocketAddress.of(socket));
      UnixRequest grant = send(connections, "/v1/acquire");
      try (SocketChannel last = daemon.accept()) {
        assertThat(receive(last)).startsWith("POST /v1/acquire");
        last.write(UTF_8.encode(NO_CONTENT));
        grant.join();

        send(connections, "/v1/acquire"); // a waiter, which gets no response
        send(connections, "/v1/renew");
        assertThat(receive(last)).startsWith("POST /v1/renew");
      }
    } finally {
      connections.close();
    }
  }

  private static UnixRequest send(UnixConnections connections, String path) {
    var request = new UnixRequest(path, new JsonObject());
    connections.send(request);
    return request;
  }

  private static String receive(SocketChannel connection) throws IOException {
    var buffer = ByteBuffer.allocate(1024);
    connection.read(buffer);
    return UTF_8.decode(buffer.flip()).toString();
  }
}
