import io.github.holdfastgo.HoldfastClient;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.sql.Connection;
import java.sql.SQLException;
import org.postgresql.ds.PGSimpleDataSource;

/** The program around the Java recipe in docs/guides/consumers.md. See consumers_test.go. */
final class Main {
  private Main() {}

  public static void main(String[] args) throws Exception {
    var database = new PGSimpleDataSource();
    database.setUrl(
        "jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/postgres?user=postgres");
    try (var locks = HoldfastClient.builder().build()) {
      var handlers = new Handlers(database, locks, new Services());
      if (args[0].equals("shipping")) {
        handlers.handleShipping(new Event(args[1]));
      } else {
        handlers.handleEmail(new Event(args[1]));
      }
    }
    System.out.println("acknowledged");
  }
}

record Event(String id) {}

final class Services {
  void createShipment(Connection db, Event event) throws SQLException {
    try (var insert = db.prepareStatement("INSERT INTO shipments VALUES (?)")) {
      insert.setString(1, event.id());
      insert.execute();
    }
    call("shipping");
  }

  void sendEmail(Event event, String key) {
    call("email?key=" + key);
  }

  private static void call(String service) {
    try {
      URI.create(System.getenv("SERVICES_URL") + "/" + service).toURL().openStream().close();
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
