package io.github.holdfastgo;

/** The lease has ended. Another process may have acquired the lock. */
public final class LockLostException extends HoldfastException {
  private static final long serialVersionUID = 1;

  LockLostException(String message, Throwable cause) {
    super(message, 410, cause);
  }
}
