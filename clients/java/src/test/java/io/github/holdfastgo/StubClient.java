package io.github.holdfastgo;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.util.function.BiFunction;

/** A client whose daemon is a function from a request's path and body to its response. */
final class StubClient extends HoldfastClient {
  StubClient(Builder builder, BiFunction<String, JsonObject, JsonObject> daemon) {
    super(builder, (path, body) -> daemon.apply(path, parse(body)).toString());
  }

  private static JsonObject parse(String body) {
    return body == null ? new JsonObject() : JsonParser.parseString(body).getAsJsonObject();
  }
}
