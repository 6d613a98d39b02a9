package io.github.holdfastgo.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.context.expression.BeanFactoryResolver;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.core.convert.ConversionException;
import org.springframework.core.convert.ConversionService;
import org.springframework.core.convert.TypeDescriptor;
import org.springframework.core.convert.support.DefaultConversionService;
import org.springframework.expression.AccessException;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.EvaluationException;
import org.springframework.expression.MethodExecutor;
import org.springframework.expression.TypedValue;
import org.springframework.expression.spel.ExpressionState;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.OpPlus;
import org.springframework.expression.spel.ast.SpelNodeImpl;
import org.springframework.expression.spel.standard.SpelExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.expression.spel.support.ReflectiveMethodResolver;
import org.springframework.util.ClassUtils;

/**
 * A SpEL expression over a method's arguments that yields a name, a key or a payload.
 *
 * <p>It rejects the values that would silently become {@linkplain KeyParts wrong text}. It checks
 * them at the step that turns them into text, which is a "+", a method call or the end. An
 * expression may therefore test or replace a null, but cannot hide one by hashing the text.
 */
final class KeyExpression {
  enum Purpose {
    /** It may have an empty part, since calls that share a lock only wait for each other. */
    NAME,
    /** It may not, since a client that sends an empty header would get another's result. */
    KEY,
    /** It may even have absent parts, which are optional input. Only a plain null is an error. */
    PAYLOAD
  }

  private static final ParameterNameDiscoverer PARAMETERS = new DefaultParameterNameDiscoverer();
  private static final ConversionService CONVERTER = DefaultConversionService.getSharedInstance();

  /** The methods of strings that do the work of "+". */
  private static final Set<String> JOINING_METHODS =
      Set.of("append", "concat", "format", "formatted", "join");

  private static final String SUPPLY_VALUE =
      "require a value from the caller, or write a default with ?: or orElse";

  private final SpelExpression expression;
  private final Purpose purpose;
  private final Method method;
  private final BeanFactory beans;

  KeyExpression(String source, Purpose purpose, Method method, BeanFactory beans) {
    this.expression = new SpelExpressionParser().parseRaw(source);
    this.purpose = purpose;
    this.method = method;
    this.beans = beans;
    wrapOperands(expression.getAST());
  }

  String text(Object[] arguments) {
    return toText(evaluate(arguments));
  }

  /** Returns the elements of a collection, or else the one value. */
  List<String> texts(Object[] arguments) {
    Object value = evaluate(arguments);
    if (value instanceof Collection<?> values) {
      return values.stream().map(this::toText).toList();
    }
    return List.of(toText(value));
  }

  byte[] bytes(Object[] arguments) {
    Object value = evaluate(arguments);
    return value instanceof byte[] bytes ? bytes : toText(value).getBytes(UTF_8);
  }

  private Object evaluate(Object[] arguments) {
    var context = new MethodBasedEvaluationContext(null, method, arguments, PARAMETERS);
    context.setBeanResolver(new BeanFactoryResolver(beans));
    context.setMethodResolvers(List.of(new CheckedMethods()));
    try {
      return expression.getValue(context);
    } catch (EvaluationException e) {
      throw invalid(e.getSimpleMessage(), "put text in single quotes", e);
    }
  }

  private String toText(Object value) {
    String text = String.valueOf(value);
    requireMeaningful(value, text, "the value");
    requireNotEmpty(value, expression.getAST(), "the value");
    return text;
  }

  /** SpEL has no hook for concatenation, so this puts a node around each operand of a "+". */
  private void wrapOperands(SpelNode node) {
    for (int i = 0; i < node.getChildCount(); i++) {
      SpelNode child = node.getChild(i);
      wrapOperands(child);
      if (node instanceof OpPlus) {
        childrenOf(node)[i] = new CheckedOperand((SpelNodeImpl) child);
      }
    }
  }

  /** Returns the node's own array, which is a protected field. */
  private static SpelNodeImpl[] childrenOf(SpelNode node) {
    try {
      Field children = SpelNodeImpl.class.getDeclaredField("children");
      children.setAccessible(true);
      return (SpelNodeImpl[]) children.get(node);
    } catch (ReflectiveOperationException e) {
      throw new IllegalStateException("the starter does not support this version of Spring", e);
    }
  }

  private final class CheckedOperand extends SpelNodeImpl {
    private final SpelNodeImpl operand;
    private final String source;

    CheckedOperand(SpelNodeImpl operand) {
      super(operand.getStartPosition(), operand.getEndPosition(), operand);
      this.operand = operand;
      source = operand.toStringAST();
    }

    @Override
    public TypedValue getValueInternal(ExpressionState state) {
      TypedValue result = operand.getValueInternal(state);
      Object value = result.getValue();
      requireMeaningful(value, operandText(value), source);
      requireNotEmpty(value, operand, source);
      return result;
    }

    @Override
    public String toStringAST() {
      return source;
    }
  }

  private final class CheckedMethods extends ReflectiveMethodResolver {
    @Override
    public MethodExecutor resolve(
        EvaluationContext context, Object target, String name, List<TypeDescriptor> types)
        throws AccessException {
      MethodExecutor executor = super.resolve(context, target, name, types);
      if (executor == null) {
        return null;
      }
      // SpEL caches the executor, so it must not use this call's context or target.
      return (callContext, callTarget, arguments) -> {
        var inputs = new ArrayList<>(Arrays.asList(arguments)); // before execute converts them
        inputs.add(callTarget);
        TypedValue result = executor.execute(callContext, callTarget, arguments);
        checkCall(callTarget, name, inputs, result.getValue());
        return result;
      };
    }
  }

  private void checkCall(Object target, String name, List<Object> inputs, Object result) {
    String description = "the input of " + name + "()";
    // A method may well handle a null, so in general only its result shows that it did not.
    if (result instanceof CharSequence text) {
      requireMeaningful(inputs, text.toString(), description);
    }

    // These are known not to handle one, and their result need not show it.
    boolean joins =
        (target == String.class || target instanceof CharSequence)
            && JOINING_METHODS.contains(name);
    boolean hashes = name.equals("hashCode") || (target == Objects.class && name.equals("hash"));
    if ((joins || hashes) && purpose != Purpose.PAYLOAD) {
      for (Object input : inputs) {
        refuse(description, KeyParts.findAbsent(input, operandText(input)), SUPPLY_VALUE);
        requireNotEmpty(input, expression.getAST(), description);
      }
    }
  }

  /** Returns the text that "+" makes of a value. */
  private static String operandText(Object value) {
    if (value != null && CONVERTER.canConvert(value.getClass(), String.class)) {
      try {
        return String.valueOf(CONVERTER.convert(value, String.class));
      } catch (ConversionException e) {
        // It is a collection of objects that have no converter.
      }
    }
    return String.valueOf(value);
  }

  private void requireMeaningful(Object value, String text, String description) {
    refuse(description, KeyParts.findIdentity(value, text), "use one of its properties");
    if (purpose != Purpose.PAYLOAD || value == null) {
      refuse(description, KeyParts.findAbsent(value, text), SUPPLY_VALUE);
    }
  }

  /** Refuses an empty part of a key, unless the node asks for one, as in {@code #suffix ?: ''}. */
  private void requireNotEmpty(Object value, SpelNode node, String description) {
    Object content = value instanceof Optional<?> optional ? optional.orElse(null) : value;
    boolean isEmpty =
        "".equals(content) || (content instanceof Collection<?> list && list.isEmpty());
    if (purpose == Purpose.KEY && isEmpty && !node.toStringAST().contains("''")) {
      throw invalid(description + " is empty", SUPPLY_VALUE, null);
    }
  }

  private void refuse(String description, Optional<String> problem, String remedy) {
    if (problem.isPresent()) {
      throw invalid(description + " " + problem.get(), remedy, null);
    }
  }

  private IllegalArgumentException invalid(String problem, String remedy, Throwable cause) {
    String[] names = PARAMETERS.getParameterNames(method);
    String parameters =
        names == null
            ? "parameter names are unknown, so write #p0, #p1 and so on, or compile with"
                + " -parameters"
            : "the parameters are " + List.of(names);
    return new IllegalArgumentException(
        "cannot evaluate \"%s\" for %s: %s (%s); %s"
            .formatted(
                expression.getExpressionString(),
                ClassUtils.getQualifiedMethodName(method),
                problem,
                parameters,
                remedy),
        cause);
  }
}
