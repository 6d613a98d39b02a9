package io.github.holdfastgo;

import java.util.Optional;

/**
 * No daemon could serve the request. The lock may be free or held.
 *
 * <p>It shows an outage only if it has no {@link #code} and its {@link #status} is not 429.
 * Otherwise the request was refused, and other callers may still be getting locks.
 */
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

  /**
   * Returns why the daemon refused the request, if it said so: "refused" (it or the store declines
   * for now), "full" (there is no room for a result), "paused" (see {@link #isPaused}) or "denied"
   * (the store rejects the daemon's credentials). A later release may add codes.
   */
  public Optional<String> code() {
    return Optional.ofNullable(code);
  }

  /** Reports whether a daemon has declined the request, as opposed to an outage. */
  boolean isRefusal() {
    return code != null || status() == 429;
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
