package io.github.holdfastgo;

import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;

/**
 * Names a generic result type, for which Java has no class literal. Create an anonymous subclass,
 * as in {@code new TypeRef<List<Item>>() {}}. This is Neal Gafter's "super type token".
 */
public abstract class TypeRef<T> {
  private final Type type;

  /**
   * Captures the type argument of the subclass.
   *
   * @throws IllegalArgumentException if it has none
   */
  protected TypeRef() {
    if (!(getClass().getGenericSuperclass() instanceof ParameterizedType superclass)) {
      throw new IllegalArgumentException("the type is missing; write new TypeRef<List<Item>>() {}");
    }
    type = superclass.getActualTypeArguments()[0];
  }

  /** Returns the type. */
  public final Type type() {
    return type;
  }
}
