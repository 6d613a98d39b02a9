package io.github.holdfastgo;

/** The maximum hold time has elapsed; see {@link LockOptions#withHoldAtMost}. */
public final class HeldTooLongException extends LockLostException {
  private static final long serialVersionUID = 1;

  /** Creates an exception with a message. */
  public HeldTooLongException(String message) {
    super(message);
  }
}
