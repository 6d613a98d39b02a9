package io.github.holdfastgo.spring;

import java.lang.reflect.RecordComponent;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DataObjectPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.core.env.Environment;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/**
 * Refuses a property under {@code holdfast} that Spring would ignore or misread. Spring's own check
 * of unknown properties would log the value, which may be a URL with a password.
 */
final class PropertyCheck {
  private static final ConfigurationPropertyName PREFIX = ConfigurationPropertyName.of("holdfast");

  /** The client reads this one itself, and only as a system property. */
  private static final String TMPDIR = "holdfast.tmpdir";

  private PropertyCheck() {}

  /** Throws IllegalArgumentException for an unknown property, or a duration without a unit. */
  static void check(Environment environment) {
    var known = new ArrayList<ConfigurationPropertyName>();
    for (RecordComponent property : HoldfastProperties.class.getRecordComponents()) {
      var name = PREFIX.append(DataObjectPropertyName.toDashedForm(property.getName()));
      known.add(name);
      if (property.getType() == Duration.class) {
        String text = Binder.get(environment).bind(name, Bindable.of(String.class)).orElse("");
        Attributes.requireUnit(name.toString(), text);
      }
    }
    for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
      // Holdfast's programs have variables of their own, and Kubernetes adds some for a service.
      boolean isVariables = source.getUnderlyingSource() instanceof SystemEnvironmentPropertySource;
      if (!isVariables && source instanceof IterableConfigurationPropertySource names) {
        names.filter(PREFIX::isAncestorOf).forEach(name -> requireKnown(name, known));
      }
    }
  }

  private static void requireKnown(
      ConfigurationPropertyName name, List<ConfigurationPropertyName> known) {
    boolean isForClient = name.toString().equals(TMPDIR) && System.getProperty(TMPDIR) != null;
    var withoutIndex = name.isLastElementIndexed() ? name.getParent() : name;
    if (!isForClient && !known.contains(withoutIndex)) {
      throw new IllegalArgumentException(
          "the property %s is unknown; remove it, or use one of %s".formatted(name, known));
    }
  }
}
