package io.github.holdfastgo.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.context.expression.BeanFactoryResolver;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.EvaluationException;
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
  private final List<SpelNode> operands = new ArrayList<>(); // of every "+"
  private final Method method;
  private final BeanFactory beans;

  KeyExpression(String source, Method method, BeanFactory beans) {
    this.expression = new SpelExpressionParser().parseRaw(source);
    this.method = method;
    this.beans = beans;
    collectOperands(expression.getAST());
  }

  private void collectOperands(SpelNode node) {
    if (node instanceof Projection) {
      return; // its operands have no value apart from an element
    }
    for (int i = 0; i < node.getChildCount(); i++) {
      if (node instanceof OpPlus) {
        operands.add(node.getChild(i));
      }
      collectOperands(node.getChild(i));
    }
  }

  String text(Object[] arguments) {
    EvaluationContext context = newContext(arguments);
    return toText(evaluate(context), context);
  }

  /** Returns the elements of a collection, or else the one value. */
  List<String> texts(Object[] arguments) {
    EvaluationContext context = newContext(arguments);
    Object value = evaluate(context);
    if (value instanceof Collection<?> values) {
      return values.stream().map(element -> toText(element, context)).toList();
    }
    return List.of(toText(value, context));
  }

  byte[] bytes(Object[] arguments) {
    EvaluationContext context = newContext(arguments);
    Object value = evaluate(context);
    return value instanceof byte[] bytes ? bytes : toText(value, context).getBytes(UTF_8);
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

  private String toText(Object value, EvaluationContext context) {
    String text = String.valueOf(value);
    requireMeaningful(value, "the value", text);
    // SpEL has no hook for concatenation, so evaluate the operands again if the text is suspect.
    if (text.contains("null") || text.contains("@")) {
      for (SpelNode operand : operands) {
        try {
          requireMeaningful(
              operand.getValue(new ExpressionState(context)), operand.toStringAST(), text);
        } catch (EvaluationException e) {
          // The whole expression succeeded, so this operand is in a branch that was not taken.
        }
      }
    }
    return text;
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
