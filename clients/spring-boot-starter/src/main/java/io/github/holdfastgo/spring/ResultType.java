package io.github.holdfastgo.spring;

import com.google.gson.reflect.TypeToken;
import io.github.holdfastgo.IdempotentRun;
import io.github.holdfastgo.ResultCodec;
import java.io.InputStream;
import java.io.Reader;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.lang.reflect.TypeVariable;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.core.io.InputStreamSource;
import org.springframework.util.ClassUtils;

/**
 * The return type of an idempotent method. Not every codec can encode an Optional, so its content
 * is stored instead. The view is the method's JsonView, or null.
 */
record ResultType(Type stored, boolean optional, Class<?> view) {
  private static final List<Class<?>> STREAMS =
      List.of(InputStream.class, InputStreamSource.class, Reader.class);

  /** Throws IllegalArgumentException if a stored result could not be decoded as the method's. */
  static ResultType of(Method method, Class<?> beanClass) {
    var declared = ResolvableType.forMethodReturnType(method, beanClass);
    if (isSubtype(declared.toClass(), "org.springframework.http.HttpEntity")) {
      throw new IllegalArgumentException("an HTTP entity cannot be stored; return only its body");
    }
    if (STREAMS.stream().anyMatch(stream -> stream.isAssignableFrom(declared.toClass()))) {
      throw new IllegalArgumentException(
          "storing a stream would consume it; return a list or a byte array");
    }
    if (declared.toClass() == void.class) {
      return new ResultType(Object.class, false, null);
    }
    boolean optional = declared.toClass() == Optional.class;
    Type stored = concrete(optional ? declared.getGeneric() : declared);
    return new ResultType(stored, optional, jsonView(method));
  }

  private static Class<?> jsonView(Method method) {
    Class<?>[] views =
        MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY)
            .get("com.fasterxml.jackson.annotation.JsonView")
            .getValue("value", Class[].class)
            .orElse(new Class<?>[0]);
    return views.length == 1 ? views[0] : null; // Spring MVC accepts only one
  }

  /** Replaces each type variable with the type that the bean's class gives it. */
  private static Type concrete(ResolvableType type) {
    Class<?> raw = type.resolve();
    boolean chosenByCaller =
        type.getType() instanceof TypeVariable<?> variable
            && variable.getGenericDeclaration() instanceof Method;
    if (raw == null || chosenByCaller) {
      throw new IllegalArgumentException(
          "the type " + type.getType() + " is unknown at run time; return a concrete type");
    }
    if (type.isArray()) {
      return TypeToken.getArray(concrete(type.getComponentType())).getType();
    }
    if (!type.hasGenerics()) {
      return raw;
    }
    Type[] arguments = Stream.of(type.getGenerics()).map(ResultType::concrete).toArray(Type[]::new);
    return TypeToken.getParameterized(raw, arguments).getType();
  }

  /** Reports whether a type is, extends or implements the named one, which need not be present. */
  static boolean isSubtype(Class<?> type, String name) {
    ClassLoader loader = type.getClassLoader();
    return ClassUtils.isPresent(name, loader)
        && ClassUtils.resolveClassName(name, loader).isAssignableFrom(type);
  }

  /** Returns the part of a return value that is stored. */
  Object unwrap(Object value, ResultCodec codec) {
    Object content =
        optional && value instanceof Optional<?> wrapper ? wrapper.orElse(null) : value;
    if (content != null && view != null && codec instanceof JacksonCodec) {
      return new JacksonCodec.WithView(content, view);
    }
    return content;
  }

  /** Returns a new copy of the run's result as a return value. */
  Object read(IdempotentRun run) {
    Object value = run.result(stored);
    return optional ? Optional.ofNullable(value) : value;
  }
}
