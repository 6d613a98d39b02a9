package recipes;

import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Optional;
import org.springframework.stereotype.Service;

/**
 * The application's own code in the pages of clients/spring-boot-starter. See
 * integration/clients/recipes_test.go.
 */
@Service
class Services {
  PaymentEvent verifyEvent(HttpServletRequest request) {
    return new PaymentEvent(request.getParameter("id"));
  }

  void exportAccount(String accountId) {
    call("export");
  }

  void sendReport() {
    call("report");
  }

  List<String> accountsWithoutStatement() {
    return List.of("7");
  }

  void sendStatement(String accountId) {
    call("statements");
  }

  String shipOrder(PaymentEvent event) {
    return call("ship");
  }

  String requireUser(HttpServletRequest request) {
    return request.getHeader("X-User");
  }

  String charge(String userId, byte[] body, String key) {
    return call("charge?key=" + key);
  }

  Optional<String> findReceipt(String key) {
    boolean charged =
        key.equals("04933284cf82d53aa432d51cd5136dd6"); // see paymentThatProviderFinds
    return charged ? Optional.of("earlier-receipt") : Optional.empty();
  }

  void publishOutbox() {
    call("outbox");
  }

  byte[] renderInvoice(String id) {
    return call("render").getBytes(StandardCharsets.UTF_8);
  }

  int fetchPrice(String sku) {
    return Integer.parseInt(call("price"));
  }

  private static String call(String service) {
    URI uri = URI.create(System.getenv("SERVICES_URL") + "/" + service);
    try (InputStream response = uri.toURL().openStream()) {
      return new String(response.readAllBytes(), StandardCharsets.UTF_8);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
