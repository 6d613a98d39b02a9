package io.github.holdfastgo;

/** The thread asked for a lock that it holds; see {@link LockOptions#withReentrant}. */
public final class SelfDeadlockException extends HoldfastException {
  private static final long serialVersionUID = 1;

  /** Creates an exception with a message. */
  public SelfDeadlockException(String message) {
    super(message);
  }
}
