package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.fixture.TestEnvironment;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class AddressTest {
  @Test
  void holdfastUrlHasHostsPathAndSecret() {
    var address = Address.parse("holdfasts://:a%2Fb+c@one,two:80,[::1]/locks/");
    assertThat(address.urls)
        .containsExactly(
            "https://one:4653/locks", "https://two:80/locks", "https://[::1]:4653/locks");
    assertThat(address.secret.get()).isEqualTo("a/b+c");
  }

  @Test
  void anythingElseIsAStoresUrl() {
    for (String url : List.of("redis://a,b", "host=db user=shop", "shop@tcp(db)/shop")) {
      assertThat(Address.parse(url).store).isEqualTo(url);
    }
    assertThatThrownBy(() -> Address.parse("redis://a", "http://b")).hasMessageContaining("alone");
  }

  @Test
  void errorsHideTheSecret() {
    for (String url :
        List.of(
            "holdfast://hunter2@host",
            "holdfast://:hunter2/x@host",
            "holdfast://:hunter2?x@host",
            "holdfast://:x?hunter2@host",
            "holdfast://:hunter2%@host",
            "holdfast://:hunter2@host,",
            "holdfast://:hunter2@host:99999",
            "holdfast://:hunter2@host?password_env=HOME",
            "holdfast://:hunter2@host?ca=file",
            "holdfast://host?password=hunter2",
            "holdfast+unix://:hunter2@/socket",
            "http://:hunter2@host",
            "redis://:hunter2\0@host")) {
      assertThatThrownBy(() -> Address.parse(url), url)
          .isInstanceOf(IllegalArgumentException.class)
          .hasNoCause()
          .hasMessageNotContaining("hunter2");
    }
  }

  @Test
  void secretFileCanBeRotated(@TempDir Path directory) throws Exception {
    Path file = Files.writeString(directory.resolve("secret"), "first\n");
    var address = Address.parse("holdfast://host?password_file=" + file);
    assertThat(address.secret.get()).isEqualTo("first");
    Files.writeString(file, "second");
    assertThat(address.secret.get()).isEqualTo("second");
    Files.delete(file);
    assertThat(address.secret.get()).isEqualTo("second");
  }

  @Test
  void urlSuppliesAuthorityAndClientCertificate() throws Exception {
    String url =
        TestEnvironment.require("HOLDFAST_TEST_MUTUAL_TLS_URL", "a daemon with mutual TLS");
    try (var client = HoldfastClient.builder().urls(url).build()) {
      client.tryAcquire(UUID.randomUUID().toString()).orElseThrow().close();
    }
  }
}
