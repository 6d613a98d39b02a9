package io.github.holdfastgo;

/** An idempotency key can be neither run nor replayed. See {@link HoldfastClient#forget}. */
public final class ConflictException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final String code;

  /** Creates an exception with a {@link #code} and a cause, which may be null. */
  public ConflictException(String message, String code, Throwable cause) {
    super(message, 409, cause);
    this.code = code;
  }

  /** Returns the reason: "interrupted", "mismatch", "too_large" or "unencodable". */
  public String code() {
    return code;
  }
}
