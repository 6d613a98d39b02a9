package io.github.holdfastgo;

/**
 * Idempotent work ran, but that could not be recorded. Another call with the key may run it again,
 * so do not retry the call. Log the exception and go on with its {@link #result}. Its cause is the
 * last failure.
 */
public final class NotRecordedException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final transient Object result;

  /** Creates an exception with a {@link #result} and a cause, either of which may be null. */
  public NotRecordedException(String message, Object result, Throwable cause) {
    super(message, cause);
    this.result = result;
  }

  /**
   * Returns the object that the work returned, which may be null. It is not serialized with the
   * exception.
   */
  public Object result() {
    return result;
  }
}
