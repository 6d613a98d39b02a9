package io.github.holdfastgo;

/**
 * The base class of lock failures. A direct instance reports a request that retrying cannot fix,
 * such as one with a bad access token or an unsupported TTL.
 */
public class HoldfastException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final int status;

  /** Creates an exception with status 0. */
  public HoldfastException(String message) {
    this(message, 0, null);
  }

  /** Creates an exception with status 0 and a cause, which may be null. */
  public HoldfastException(String message, Throwable cause) {
    this(message, 0, cause);
  }

  /** Creates an exception with an HTTP status and a cause, which may be null. */
  public HoldfastException(String message, int status, Throwable cause) {
    super(message, cause);
    this.status = status;
  }

  /** Returns the HTTP status that corresponds to the failure, or 0 if there was no response. */
  public int status() {
    return status;
  }
}
