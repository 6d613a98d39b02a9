package io.github.holdfastgo;

/** No daemon could serve the request. The lock may be free or held. */
public final class UnavailableException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final boolean paused;

  /** Creates an exception for a request that got no response. */
  public UnavailableException(String message) {
    this(message, 0, null);
  }

  /** Creates an exception with an HTTP status and a cause, which may be null. */
  public UnavailableException(String message, int status, Throwable cause) {
    super(message, status, cause);
    this.paused = false;
  }

  UnavailableException(int status, String message, boolean paused) {
    super(message, status, null);
    this.paused = paused;
  }

  /** Reports whether the daemon refused the request because the caller has reached a limit. */
  boolean isOverLimit() {
    return status() == 429;
  }

  /** Returns whether the store withholds grants, as it does after a restart or failover. */
  public boolean isPaused() {
    return paused;
  }
}
