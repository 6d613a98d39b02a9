package io.github.holdfastgo;

/** The client has been closed. */
public final class ClosedException extends HoldfastException {
  private static final long serialVersionUID = 1;

  /** Creates an exception with a message. */
  public ClosedException(String message) {
    super(message);
  }

  ClosedException() {
    this("the client is closed");
  }
}
