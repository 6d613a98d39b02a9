package io.github.holdfastgo.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.context.expression.BeanFactoryResolver;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.EvaluationException;
import org.springframework.expression.TypedValue;
import org.springframework.expression.spel.ExpressionState;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.OpPlus;
import org.springframework.expression.spel.ast.Projection;
import org.springframework.expression.spel.standard.SpelExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.util.ClassUtils;

/**
 * A SpEL expression over a method's arguments that yields a name, a key or a payload.
 *
 * <p>It rejects the values that SpEL would silently turn into wrong text: null, with which
 * unrelated calls would share a key, and an object's identity, with which related calls would not.
 */
final class KeyExpression {
  private static final ParameterNameDiscoverer PARAMETERS = new DefaultParameterNameDiscoverer();

  private final SpelExpression expression;
  private final Method method;
  private final BeanFactory beans;

  KeyExpression(String source, Method method, BeanFactory beans) {
    this.expression = new SpelExpressionParser().parseRaw(source);
    this.method = method;
    this.beans = beans;
  }

  String text(Object[] arguments) {
    EvaluationContext context = newContext(arguments);
    return toTexts(Collections.singleton(evaluate(context)), context).get(0);
  }

  /** Returns the elements of a collection, or else the one value. */
  List<String> texts(Object[] arguments) {
    EvaluationContext context = newContext(arguments);
    Object value = evaluate(context);
    return toTexts(
        value instanceof Collection<?> values ? values : Collections.singleton(value), context);
  }

  byte[] bytes(Object[] arguments) {
    EvaluationContext context = newContext(arguments);
    Object value = evaluate(context);
    if (value instanceof byte[] bytes) {
      return bytes;
    }
    return toTexts(Collections.singleton(value), context).get(0).getBytes(UTF_8);
  }

  private EvaluationContext newContext(Object[] arguments) {
    var context = new MethodBasedEvaluationContext(null, method, arguments, PARAMETERS);
    context.setBeanResolver(new BeanFactoryResolver(beans));
    return context;
  }

  private Object evaluate(EvaluationContext context) {
    try {
      return expression.getValue(context);
    } catch (EvaluationException e) {
      throw invalid(e.getSimpleMessage() + "; put text in single quotes", e);
    }
  }

  private List<String> toTexts(Collection<?> values, EvaluationContext context) {
    values.forEach(value -> requireMeaningful(value, "the value", String.valueOf(value)));
    List<String> texts = values.stream().map(String::valueOf).toList();
    // SpEL has no hook for concatenation, so evaluate the operands again if the text is suspect.
    String text = String.join(" ", texts);
    if (text.contains("null") || text.contains("@")) {
      checkOperands(expression.getAST(), null, context, text);
    }
    return texts;
  }

  /** Checks both sides of every "+" in a node. The root is the element of a projection, if any. */
  private void checkOperands(SpelNode node, Object root, EvaluationContext context, String text) {
    for (int i = 0; i < node.getChildCount(); i++) {
      SpelNode child = node.getChild(i);
      try {
        if (node instanceof OpPlus) {
          requireMeaningful(valueOf(child, root, context), child.toStringAST(), text);
        }
        if (child instanceof Projection) {
          for (Object element : projected(node, i, root, context)) {
            checkOperands(child, element, context, text);
          }
        } else {
          checkOperands(child, root, context, text);
        }
      } catch (EvaluationException e) {
        // The whole expression succeeded, so this operand is in a branch that was not taken.
      }
    }
  }

  /** Returns the elements that the steps of a chain yield for the projection at the index. */
  private static Iterable<?> projected(
      SpelNode chain, int index, Object root, EvaluationContext context) {
    Object value = root;
    for (int i = 0; i < index; i++) {
      value = valueOf(chain.getChild(i), value, context);
    }
    if (value instanceof Map<?, ?> map) {
      return map.entrySet();
    }
    if (value instanceof Object[] array) {
      return Arrays.asList(array);
    }
    return value instanceof Iterable<?> elements ? elements : List.of();
  }

  private static Object valueOf(SpelNode node, Object root, EvaluationContext context) {
    return node.getValue(new ExpressionState(context, new TypedValue(root)));
  }

  /** Throws if the part appears in the text as "null" or as a class name and a hash code. */
  private void requireMeaningful(Object part, String description, String text) {
    if (part == null) {
      if (text.contains("null")) {
        throw invalid(description + " is null", null);
      }
      return;
    }
    String identity = part.getClass().getName() + "@" + Integer.toHexString(part.hashCode());
    if (text.contains(identity)) {
      throw invalid(description + " has no toString, so use one of its properties", null);
    }
  }

  private IllegalArgumentException invalid(String problem, Throwable cause) {
    String[] names = PARAMETERS.getParameterNames(method);
    String parameters =
        names == null
            ? "parameter names are unknown, so write #p0, #p1 and so on, or compile with"
                + " -parameters"
            : "the parameters are " + List.of(names);
    return new IllegalArgumentException(
        "cannot evaluate \"%s\" for %s: %s (%s)"
            .formatted(
                expression.getExpressionString(),
                ClassUtils.getQualifiedMethodName(method),
                problem,
                parameters),
        cause);
  }
}
