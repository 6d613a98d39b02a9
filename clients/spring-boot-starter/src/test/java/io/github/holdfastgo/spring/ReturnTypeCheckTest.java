package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.CONTEXT;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.lang.reflect.Method;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class ReturnTypeCheckTest {
  interface Task extends Runnable {}

  interface Projection {
    String getName();
  }

  /** Like Spring Data's, it is data although it extends a functional interface. */
  interface Page<T> extends Supplier<Stream<T>> {
    List<T> content();
  }

  interface Generic<T> {
    @Locked("'a'")
    T inherited();
  }

  interface Unfinished extends Generic<Future<String>> {
    @Locked("'a'")
    IntStream stream();

    @Locked("'a'")
    Iterator<String> iterator();

    @Locked("'a'")
    Supplier<String> supplier();

    @Locked("'a'")
    Function<String, String> function();

    @Locked("'a'")
    Task task();

    @Locked("'a'")
    List<CompletableFuture<String>> futures();

    @Locked("'a'")
    Future<?>[] array();

    @Locked("'a'")
    Optional<? extends Stream<String>> optionalStream();
  }

  interface Finished extends Generic<String> {
    @Locked("'a'")
    Iterable<String> iterable();

    @Locked("'a'")
    Projection projection();

    @Locked("'a'")
    Page<String> page();

    @Locked("'a'")
    Map<String, ?> map();

    @Locked("'a'")
    Class<? extends Runnable> type();

    @Locked("'a'")
    <T extends Comparable<T>> T recursive();

    @Locked("'a'")
    Enum<?> constant();
  }

  static Method[] unfinished() {
    return Unfinished.class.getMethods();
  }

  static Method[] finished() {
    return Finished.class.getMethods();
  }

  @ParameterizedTest
  @MethodSource("unfinished")
  void refusesWorkThatOutlastsTheCall(Method method) {
    assertThatThrownBy(() -> new GuardedMethod(method, Unfinished.class, CONTEXT.getBeanFactory()))
        .hasMessageContaining("would outlast the lock");
  }

  @ParameterizedTest
  @MethodSource("finished")
  void acceptsData(Method method) {
    assertThat(new GuardedMethod(method, Finished.class, CONTEXT.getBeanFactory()).lock)
        .isNotNull();
  }
}
