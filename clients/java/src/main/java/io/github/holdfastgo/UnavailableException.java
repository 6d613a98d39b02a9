package io.github.holdfastgo;

/** No daemon could serve the request. The lock may be free or held. */
public final class UnavailableException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final String code; // from the daemon's response, or null

  /** Creates an exception for a request that got no response. */
  public UnavailableException(String message) {
    this(message, 0, null);
  }

  /** Creates an exception with an HTTP status and a cause, which may be null. */
  public UnavailableException(String message, int status, Throwable cause) {
    super(message, status, cause);
    this.code = null;
  }

  UnavailableException(int status, String message, String code) {
    super(message, status, null);
    this.code = code;
  }

  /** Reports whether the daemon refused the request because the caller has reached a limit. */
  boolean isOverLimit() {
    return status() == 429 && !isFull();
  }

  /** Reports whether there is no room for another run's record, which a retry would not change. */
  boolean isFull() {
    return "full".equals(code);
  }

  /** Returns whether the store withholds grants, as it does after a restart or failover. */
  public boolean isPaused() {
    return "paused".equals(code);
  }
}
