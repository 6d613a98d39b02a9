package responses;

import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.annotation.JsonView;
import io.github.holdfastgo.spring.Idempotent;
import jakarta.servlet.http.HttpServletResponse;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.math.BigDecimal;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/** An application with an endpoint for each kind of result. Each writes one row. */
@EnableAutoConfiguration(
    excludeName = { // JPA is on the class path only for JpaTest
      "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration",
      "org.springframework.boot.data.jpa.autoconfigure.DataJpaRepositoriesAutoConfiguration",
      "org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration", // Boot 3
      "org.springframework.boot.autoconfigure.data.jpa.JpaRepositoriesAutoConfiguration"
    })
@RestController
class Orders {
  @Retention(RetentionPolicy.RUNTIME)
  @Idempotent("'orders/' + #key")
  @Transactional
  @interface Once {}

  interface Summary {}

  record User(
      @JsonView(Summary.class) String firstName, String email, @JsonIgnore String passwordHash) {}

  record Total(@JsonProperty("sum") int cents) {}

  record Envelope<T>(T data) {}

  record Receipt(Date paidAt, Instant sentAt, BigDecimal amount, Optional<String> note) {}

  record Reply(@JsonView(Summary.class) Object data) {}

  record Booking(OffsetDateTime startsAt) {}

  record Quote(int cents, @JsonIgnore int margin) {}

  record Line(int price, int quantity) {
    public int getTotal() {
      return price * quantity;
    }
  }

  sealed interface Outcome {}

  record Paid(int cents) implements Outcome {}

  @JsonTypeInfo(use = JsonTypeInfo.Id.NAME)
  @JsonSubTypes(@JsonSubTypes.Type(Card.class))
  interface Payment {}

  record Card(String brand) implements Payment {}

  /** Jackson cannot choose between its constructors. */
  static class Ticket {
    public final int number;

    private Ticket(int row, int seat) {
      this(0, row, seat);
    }

    private Ticket(int block, int row, int seat) {
      number = 10_000 * block + 100 * row + seat;
    }
  }

  static class Account {
    public String name;
    public String pin;
  }

  static class SharedAccount extends Account {
    public int members = 2;

    SharedAccount() {
      name = "family";
      pin = "secret";
    }

    @JsonIgnore
    public String getPin() {
      return pin;
    }
  }

  static class Cart {
    private final List<String> lines = new ArrayList<>();

    public List<String> getLines() {
      return lines;
    }
  }

  static class Invoice {
    private final long id;

    Invoice() {
      this(System.nanoTime());
    }

    private Invoice(long id) {
      this.id = id;
    }

    public long getId() {
      return id;
    }
  }

  /** What Lombok's Value generates. Jackson writes "paid", but reads "isPaid". */
  static final class Status {
    private final int order;
    private final boolean isPaid;

    public Status(int order, boolean isPaid) {
      this.order = order;
      this.isPaid = isPaid;
    }

    public int getOrder() {
      return order;
    }

    public boolean isPaid() {
      return isPaid;
    }
  }

  static class Shipment {
    @JsonProperty(access = JsonProperty.Access.READ_ONLY)
    public Integer id;
  }

  record Price(@JsonIgnore int cents) {
    public BigDecimal getAmount() {
      return BigDecimal.valueOf(cents, 2);
    }
  }

  private static final User ANN = new User("Ann", "ann@example.com", "secret");

  @Autowired JdbcTemplate database;

  private <T> T write(String key, T result) {
    database.update("INSERT INTO effects VALUES (?)", key);
    return result;
  }

  @Once
  @PostMapping("/ignoredField")
  Map<String, Object> ignoredField(String key) {
    return write(key, Map.of("user", ANN));
  }

  @Once
  @PostMapping("/renamedField")
  Envelope<Object> renamedField(String key) {
    return write(key, new Envelope<>(new Total(5)));
  }

  @Once
  @PostMapping("/values")
  Receipt values(String key) {
    return write(
        key,
        new Receipt(
            new Date(1_700_000_000_123L),
            Instant.EPOCH,
            new BigDecimal("10.50"),
            Optional.of("gift")));
  }

  @Once
  @PostMapping("/polymorphic")
  List<Payment> polymorphic(String key) {
    return write(key, List.of(new Card("visa")));
  }

  @Once
  @PostMapping("/view")
  @JsonView(Summary.class)
  User view(String key) {
    return write(key, ANN);
  }

  @Once
  @PostMapping("/viewOfObject")
  @JsonView(Summary.class)
  Reply viewOfObject(String key) {
    return write(key, new Reply(ANN));
  }

  @Once
  @PostMapping("/offset")
  Booking offset(String key) {
    return write(key, new Booking(OffsetDateTime.parse("2026-03-01T08:00:00+09:00")));
  }

  @Once
  @PostMapping("/untypedDecimal")
  Map<String, Object> untypedDecimal(String key) {
    return write(key, Map.of("amount", new BigDecimal("1.000000000000000010")));
  }

  @Once
  @PostMapping("/ignoredPrimitive")
  Quote ignoredPrimitive(String key) {
    return write(key, new Quote(5, 2));
  }

  @Once
  @PostMapping("/computedProperty")
  Line computedProperty(String key) {
    return write(key, new Line(5, 2));
  }

  @Once
  @PostMapping("/optional")
  Optional<User> optional(String key) {
    return write(key, Optional.of(ANN));
  }

  @Once
  @PostMapping("/text")
  @ResponseStatus(HttpStatus.CREATED)
  String text(String key) {
    return write(key, "paid");
  }

  @Once
  @PostMapping("/bytes")
  byte[] bytes(String key) {
    return write(key, new byte[] {1, 2});
  }

  @Once
  @PostMapping("/number")
  long number(String key) {
    return write(key, Long.MAX_VALUE);
  }

  @Once
  @PostMapping("/nothing")
  User nothing(String key) {
    return write(key, null);
  }

  @Once
  @PostMapping("/sealedInterface")
  Outcome sealedInterface(String key) {
    return write(key, new Paid(5));
  }

  @Once
  @PostMapping("/noConstructor")
  Ticket noConstructor(String key) {
    return write(key, new Ticket(1, 2));
  }

  @Once
  @PostMapping("/subclass")
  Account subclass(String key) {
    return write(key, new SharedAccount());
  }

  @Once
  @PostMapping("/finalList")
  Cart finalList(String key) {
    var cart = new Cart();
    cart.getLines().add("book");
    return write(key, cart);
  }

  @Once
  @PostMapping("/generatedId")
  Invoice generatedId(String key) {
    return write(key, new Invoice(42));
  }

  @Once
  @PostMapping("/booleanWithPrefix")
  Status booleanWithPrefix(String key) {
    return write(key, new Status(7, true));
  }

  @Once
  @PostMapping("/readOnlyProperty")
  Shipment readOnlyProperty(String key) {
    var shipment = new Shipment();
    shipment.id = 42;
    return write(key, shipment);
  }

  @Once
  @PostMapping("/computedFromIgnored")
  Price computedFromIgnored(String key) {
    return write(key, new Price(1999));
  }

  @Once
  @PostMapping("/servletResponse")
  void servletResponse(String key, HttpServletResponse response) {
    write(key, null);
    response.setStatus(202);
    response.setHeader("Location", "/orders/7");
  }

  @Once
  @PostMapping("/declined")
  void declined(String key) {
    write(key, null);
    throw new ResponseStatusException(HttpStatus.PAYMENT_REQUIRED, "declined");
  }

  @Once
  @PostMapping("/optionalKey")
  String optionalKey(
      @RequestParam("absent") Optional<String> key, @RequestParam("key") String row) {
    return write(row, "paid");
  }

  @ExceptionHandler
  @ResponseStatus(HttpStatus.INTERNAL_SERVER_ERROR)
  String explain(IllegalArgumentException e) {
    return e.getMessage();
  }
}
