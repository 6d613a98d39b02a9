package io.github.holdfastgo;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.util.function.BiFunction;

/** A client whose daemon is a function from the path and the body of a POST to its response. */
final class StubClient extends HoldfastClient {
  StubClient(Builder builder, BiFunction<String, JsonObject, JsonObject> daemon) {
    super(
        builder,
        (path, body) ->
            daemon.apply(path, JsonParser.parseString(body).getAsJsonObject()).toString());
  }
}
