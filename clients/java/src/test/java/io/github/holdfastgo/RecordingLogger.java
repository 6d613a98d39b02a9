package io.github.holdfastgo;

import java.util.List;
import java.util.ResourceBundle;
import java.util.concurrent.CopyOnWriteArrayList;

/** Keeps a client's messages instead of printing them. */
final class RecordingLogger implements System.Logger {
  final List<String> messages = new CopyOnWriteArrayList<>();

  @Override
  public String getName() {
    return "test";
  }

  @Override
  public boolean isLoggable(Level level) {
    return true;
  }

  @Override
  public void log(Level level, ResourceBundle bundle, String message, Throwable cause) {
    messages.add(message);
  }

  @Override
  public void log(Level level, ResourceBundle bundle, String message, Object... arguments) {
    messages.add(message);
  }
}
