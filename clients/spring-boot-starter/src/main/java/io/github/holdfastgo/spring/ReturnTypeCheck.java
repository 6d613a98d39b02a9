package io.github.holdfastgo.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;

/**
 * Refuses a method whose return type breaks one of two rules: the method must have done its work
 * when it returns, and a failure must not be stored as a success. The rules extend to type
 * arguments, as in a list of futures. Each check throws IllegalArgumentException.
 *
 * <p>Types are listed by name because the application may not have their libraries.
 */
final class ReturnTypeCheck {
  /** Their work goes on elsewhere. So does that of the reactive types that Spring knows. */
  private static final List<String> ASYNCHRONOUS_TYPES =
      List.of(
          "io.vavr.concurrent.Future",
          "java.lang.Process",
          "java.lang.Thread",
          "java.util.concurrent.Callable",
          "java.util.concurrent.CompletionStage",
          "java.util.concurrent.Flow$Publisher",
          "java.util.concurrent.Future",
          "kotlinx.coroutines.Job",
          "kotlinx.coroutines.channels.ReceiveChannel",
          "kotlinx.coroutines.flow.Flow",
          "org.reactivestreams.Publisher",
          "org.springframework.web.context.request.async.DeferredResult",
          "org.springframework.web.context.request.async.WebAsyncTask",
          "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter",
          "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

  /** Their work is done only when the caller asks for a value. So is that of a lambda. */
  private static final List<String> LAZY_TYPES =
      List.of(
          "io.vavr.Lazy",
          "java.util.Enumeration",
          "java.util.Iterator",
          "java.util.Spliterator",
          "java.util.stream.BaseStream",
          "kotlin.Function",
          "kotlin.Lazy",
          "kotlin.sequences.Sequence");

  /** A method returns these instead of throwing. */
  private static final List<String> FAILURE_TYPES =
      List.of(
          "arrow.core.Either", "io.vavr.control.Either", "io.vavr.control.Try", "kotlin.Result");

  private static final String FAILURE_AS_SUCCESS =
      ", so a failure would be stored as a success; return the value itself as a concrete type, and"
          + " throw on failure";

  private final Method method;

  /** The return type and its type arguments. */
  private final List<Class<?>> classes = new ArrayList<>();

  ReturnTypeCheck(Method method, Class<?> beanClass) {
    this.method = method;
    collect(ResolvableType.forMethodReturnType(method, beanClass), new HashSet<>());
  }

  private void collect(ResolvableType type, Set<Type> seen) {
    boolean isNew = seen.add(type.getType()); // a type variable's bound can refer to that variable
    if (!isNew) {
      return;
    }
    classes.add(type.toClass());
    if (type.isArray()) {
      collect(type.getComponentType(), seen);
    } else if (type.toClass() != Class.class) { // a Class<Runnable> contains no Runnable
      for (ResolvableType argument : type.getGenerics()) {
        collect(argument, seen);
      }
    }
  }

  void requireFinishedWork() {
    if (KotlinDetector.isSuspendingFunction(method)) {
      throw asynchronous("a suspending function");
    }
    for (Class<?> type : classes) {
      boolean isReactive = ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
      if (isReactive || isAnyOf(type, ASYNCHRONOUS_TYPES)) {
        throw asynchronous(type.getName());
      }
      if (isAnyOf(type, LAZY_TYPES) || isFunctionalInterface(type)) {
        throw new IllegalArgumentException(
            type.getName()
                + " is lazy, so its work would outlast the lock; do the work in the method, and"
                + " return a value or a list");
      }
    }
  }

  private static IllegalArgumentException asynchronous(String subject) {
    return new IllegalArgumentException(
        subject
            + " is asynchronous, so its work would outlast the lock; annotate a blocking method"
            + " that does the work instead");
  }

  void requireFailureByException() {
    for (Class<?> type : classes) {
      if (isAnyOf(type, FAILURE_TYPES)) {
        throw new IllegalArgumentException("it returns " + type.getName() + FAILURE_AS_SUCCESS);
      }
    }
    // Kotlin compiles a value class to the type that it wraps, which for Result is Object. What
    // remains is a hyphen and a hash at the end of the method's name.
    if (method.getReturnType() == Object.class && method.getName().contains("-")) {
      throw new IllegalArgumentException(
          "it returns kotlin.Result or a type that is compiled like it" + FAILURE_AS_SUCCESS);
    }
  }

  private static boolean isAnyOf(Class<?> type, List<String> names) {
    return names.stream().anyMatch(name -> ResultType.isSubtype(type, name));
  }

  /**
   * Reports whether a type is meant for lambdas. A single abstract method is not enough, because
   * Iterable and a projection with one getter have that too.
   */
  private static boolean isFunctionalInterface(Class<?> type) {
    if (!type.isInterface() || type.isSealed()) {
      return false;
    }
    List<Method> methods =
        Stream.of(type.getMethods())
            .filter(method -> Modifier.isAbstract(method.getModifiers()))
            .toList();
    if (methods.size() != 1) {
      return false;
    }
    Class<?> declarer = methods.get(0).getDeclaringClass();
    return declarer.isAnnotationPresent(FunctionalInterface.class) || isKotlinFunInterface(type);
  }

  /** Evaluates {@code type.kotlin.isFun}, by reflection because Kotlin is not a dependency. */
  private static boolean isKotlinFunInterface(Class<?> type) {
    if (!KotlinDetector.isKotlinType(type) || !KotlinDetector.isKotlinReflectPresent()) {
      return false;
    }
    try {
      Method getKotlinClass =
          Class.forName("kotlin.jvm.JvmClassMappingKt").getMethod("getKotlinClass", Class.class);
      Method isFun = Class.forName("kotlin.reflect.KClass").getMethod("isFun");
      return (boolean) isFun.invoke(getKotlinClass.invoke(null, type));
    } catch (ReflectiveOperationException e) {
      return false; // a type that cannot be inspected may well be data
    }
  }
}
