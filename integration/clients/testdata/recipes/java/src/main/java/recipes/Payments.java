package recipes;

import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import io.github.holdfastgo.spring.Idempotent;
import java.time.Instant;
import java.util.List;
import org.springframework.stereotype.Service;

/** Has a result that only Jackson can decode, and only if it knew the type when it encoded it. */
@Service
class Payments {
  @JsonTypeInfo(use = JsonTypeInfo.Id.SIMPLE_NAME)
  @JsonSubTypes(@JsonSubTypes.Type(Card.class))
  interface Payment {}

  record Card(Instant at) implements Payment {}

  @Idempotent("'payments'")
  public List<Payment> pay() {
    return List.of(new Card(Instant.EPOCH));
  }
}
