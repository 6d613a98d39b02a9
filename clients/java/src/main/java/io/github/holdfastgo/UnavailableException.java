package io.github.holdfastgo;

/** No daemon could serve the request. The lock may be free or held. */
public final class UnavailableException extends HoldfastException {
  private static final long serialVersionUID = 1;

  UnavailableException(String message, int status, Throwable cause) {
    super(message, status, cause);
  }
}
