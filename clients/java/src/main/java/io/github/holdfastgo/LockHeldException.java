package io.github.holdfastgo;

import java.util.Optional;

/** The lock was still held when the wait ended. */
public final class LockHeldException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final String holder;

  /** Creates an exception for an unknown holder. */
  public LockHeldException(String message) {
    this(message, null);
  }

  /** Creates an exception with the holder's label, which may be null. */
  public LockHeldException(String message, String holder) {
    super(message, 423, null);
    this.holder = holder;
  }

  /** Returns the holder's label, if the store reports it. */
  public Optional<String> holder() {
    return Optional.ofNullable(holder);
  }
}
