package io.github.holdfastgo;

/**
 * The lease has ended, for the reason in the message. Another process may have acquired the lock.
 */
public class LockLostException extends HoldfastException {
  private static final long serialVersionUID = 1;

  /** Creates an exception without a cause. */
  public LockLostException(String message) {
    this(message, null);
  }

  /** Creates an exception with a cause, which may be null. */
  public LockLostException(String message, Throwable cause) {
    super(message, 410, cause);
  }
}
