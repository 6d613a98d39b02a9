package io.github.holdfastgo.spring;

import com.google.gson.Gson;
import io.github.holdfastgo.ResultCodec;
import java.lang.reflect.Type;
import java.util.Locale;
import java.util.Optional;
import org.springframework.beans.factory.NoUniqueBeanDefinitionException;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/**
 * Chooses the codec that encodes a result as the application encodes its responses. Any other would
 * ignore annotations such as JsonIgnore, and a replay could then reveal a hidden field.
 */
final class ApplicationCodec {
  private final ConfigurableListableBeanFactory beans;

  ApplicationCodec(ConfigurableListableBeanFactory beans) {
    this.beans = beans;
  }

  /**
   * Returns the codec, or nothing if the application has neither a codec nor a mapper.
   *
   * @throws IllegalStateException if it is unclear how the application encodes its responses
   */
  Optional<ResultCodec> find() {
    ResultCodec declared = beans.getBeanProvider(ResultCodec.class).getIfAvailable();
    if (declared != null) {
      return Optional.of(declared);
    }
    String library = preferredLibrary();
    return switch (library.toLowerCase(Locale.ROOT)) {
      case "jackson" -> jackson3().or(this::jackson2);
      case "jackson2" -> jackson2();
      case "gson" -> mapper(Gson.class.getName()).map(gson -> new GsonBeanCodec((Gson) gson));
      default -> throw needsCodec("its preferred JSON mapper is " + library);
    };
  }

  private String preferredLibrary() {
    var environment =
        beans.getBean(ConfigurableApplicationContext.ENVIRONMENT_BEAN_NAME, Environment.class);
    String inBoot3 =
        environment.getProperty("spring.mvc.converters.preferred-json-mapper", "jackson");
    return environment.getProperty("spring.http.converters.preferred-json-mapper", inBoot3);
  }

  private Optional<ResultCodec> jackson3() {
    return mapper("tools.jackson.databind.json.JsonMapper").map(bean -> Jackson3Codec.of(bean));
  }

  private Optional<ResultCodec> jackson2() {
    return mapper("com.fasterxml.jackson.databind.ObjectMapper")
        .map(bean -> Jackson2Codec.of(bean));
  }

  /** Returns the only or the primary bean of a class, which need not be present. */
  private Optional<Object> mapper(String className) {
    ClassLoader loader = beans.getBeanClassLoader();
    if (!ClassUtils.isPresent(className, loader)) {
      return Optional.empty();
    }
    Class<?> type = ClassUtils.resolveClassName(className, loader);
    try {
      return Optional.ofNullable(beans.getBeanProvider(type).getIfAvailable());
    } catch (NoUniqueBeanDefinitionException e) {
      throw needsCodec("none of its mappers " + e.getBeanNamesFound() + " is @Primary");
    }
  }

  static IllegalStateException needsCodec(String reason) {
    return new IllegalStateException(
        "cannot tell how to encode the application's idempotent results, because "
            + reason
            + "; declare a ResultCodec bean");
  }

  private record GsonBeanCodec(Gson gson) implements ResultCodec {
    @Override
    public String encode(Object value, Type type) {
      return gson.toJson(value);
    }

    @Override
    public Object decode(String json, Type type) {
      return gson.fromJson(json, type);
    }
  }
}
