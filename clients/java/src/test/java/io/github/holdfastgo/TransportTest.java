package io.github.holdfastgo;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.holdfastgo.Endpoint.Reply;
import java.net.ConnectException;
import java.util.List;
import org.junit.jupiter.api.Test;

class TransportTest {
  @Test
  void daemonThatIsDownDoesNotHideAnothersRefusal() {
    Endpoint down = (path, body) -> failedFuture(new ConnectException());
    Endpoint refusing =
        (path, body) -> completedFuture(new Reply(503, true, "{\"code\":\"refused\"}", ""));
    var call = new Transport(List.of(down, refusing), "", 60_000).newCall(false);
    var e = assertThrows(UnavailableException.class, () -> call.send("/v1/store", null));
    assertThat(e.code()).contains("refused");
  }
}
