package io.github.holdfastgo.spring;

import java.io.IOException;
import java.io.InputStream;
import java.lang.classfile.ClassFile;
import java.lang.classfile.CodeElement;
import java.lang.classfile.CodeModel;
import java.lang.classfile.MethodModel;
import java.lang.classfile.instruction.FieldInstruction;
import java.lang.classfile.instruction.InvokeDynamicInstruction;
import java.lang.classfile.instruction.InvokeInstruction;
import java.lang.classfile.instruction.NewObjectInstruction;
import java.lang.classfile.instruction.TypeCheckInstruction;
import java.lang.constant.ClassDesc;
import java.lang.constant.DirectMethodHandleDesc;
import java.lang.constant.MethodTypeDesc;
import java.lang.invoke.MethodType;
import java.lang.reflect.AccessFlag;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;

/**
 * Refuses a bean that calls one of its own annotated methods. Such a call bypasses the proxy, so it
 * would run without the lock, the key or the job's check. Nothing reveals that at run time, so this
 * reads the bean's class files.
 */
final class SelfCallCheck {
  private static final String PROBLEM =
      "%s calls it on the same object, which bypasses the proxy; move one of the two methods to"
          + " another bean";

  /** A method as a class file refers to it, without its class. */
  private record Signature(String name, MethodTypeDesc type) {
    static Signature of(Method method) {
      var type = MethodType.methodType(method.getReturnType(), method.getParameterTypes());
      return new Signature(
          method.getName(), MethodTypeDesc.ofDescriptor(type.toMethodDescriptorString()));
    }
  }

  /** A method or a lambda, and the methods that it calls on its own object. */
  private record Caller(Signature signature, Set<Signature> calls) {}

  private final Set<Method> annotated;
  private final List<Caller> callers = new ArrayList<>();

  private SelfCallCheck(Set<Method> annotated, Class<?> type) {
    this.annotated = annotated;
    for (Class<?> c = type; c != null && c != Object.class; c = c.getSuperclass()) {
      addCallers(c);
    }
    ClassUtils.getAllInterfacesForClassAsSet(type).forEach(this::addCallers);
  }

  /** Throws IllegalStateException if the class calls one of the given methods of its own. */
  static void requireNone(Set<Method> annotated, Class<?> type) {
    if (annotated.isEmpty()) {
      return;
    }
    var check = new SelfCallCheck(annotated, type);
    for (Method method : annotated) {
      for (Caller caller : check.callersOf(Signature.of(method))) {
        if (!check.isProtected(caller, method, new HashSet<>())) {
          String problem = PROBLEM.formatted(caller.signature().name());
          throw GuardedMethod.refusal(method, type, problem, null);
        }
      }
    }
  }

  private List<Caller> callersOf(Signature callee) {
    return callers.stream().filter(caller -> caller.calls().contains(callee)).toList();
  }

  /**
   * Reports whether the caller already has all that the callee's annotations would give it. A
   * helper or a lambda has that if all of its own callers do.
   */
  private boolean isProtected(Caller caller, Method callee, Set<Caller> seen) {
    if (!seen.add(caller)) {
      return true;
    }
    for (Method method : annotated) {
      if (Signature.of(method).equals(caller.signature())) {
        return protections(method).containsAll(protections(callee));
      }
    }
    List<Caller> outer = callersOf(caller.signature());
    return !outer.isEmpty() && outer.stream().allMatch(each -> isProtected(each, callee, seen));
  }

  private static Set<List<Object>> protections(Method method) {
    var protections = new HashSet<List<Object>>();
    if (AnnotatedElementUtils.findMergedAnnotation(method, Locked.class) instanceof Locked lock) {
      protections.add(List.of(Locked.class, lock.value(), lock.shared(), lock.limit()));
    }
    if (AnnotatedElementUtils.findMergedAnnotation(method, Idempotent.class)
        instanceof Idempotent key) {
      protections.add(List.of(Idempotent.class, key.value()));
    }
    if (AnnotatedElementUtils.findMergedAnnotation(method, ScheduledJob.class)
        instanceof ScheduledJob job) {
      protections.add(List.of(job));
    }
    return protections;
  }

  private void addCallers(Class<?> type) {
    var own = ClassDesc.ofDescriptor(type.descriptorString());
    for (MethodModel method : methodsOf(type)) {
      List<CodeElement> code = method.code().map(CodeModel::elementList).orElse(List.of());
      boolean isOwnWork =
          !method.flags().has(AccessFlag.STATIC) && !method.flags().has(AccessFlag.BRIDGE);
      // A method that has another object of its class may well be calling the proxy.
      boolean hasAnother =
          method.methodTypeSymbol().parameterList().contains(own)
              || code.stream().anyMatch(step -> obtains(step, own));
      if (isOwnWork && !hasAnother) {
        var calls = Set.copyOf(code.stream().flatMap(step -> callsIn(step, own)).toList());
        var signature = new Signature(method.methodName().stringValue(), method.methodTypeSymbol());
        callers.add(new Caller(signature, calls));
      }
    }
  }

  private static boolean obtains(CodeElement step, ClassDesc type) {
    return switch (step) {
      case InvokeInstruction call -> call.typeSymbol().returnType().equals(type);
      case FieldInstruction field -> field.typeSymbol().equals(type);
      case TypeCheckInstruction cast -> cast.type().asSymbol().equals(type);
      case NewObjectInstruction created -> created.className().asSymbol().equals(type);
      default -> false;
    };
  }

  /** Returns the methods of the owner that an instruction calls, or makes a lambda of. */
  private static Stream<Signature> callsIn(CodeElement step, ClassDesc owner) {
    return switch (step) {
      case InvokeInstruction call when call.owner().asSymbol().equals(owner) ->
          Stream.of(new Signature(call.name().stringValue(), call.typeSymbol()));
      // Only this::method captures the object. Service::method gets one from its caller.
      case InvokeDynamicInstruction lambda
          when lambda.typeSymbol().parameterList().contains(owner) ->
          lambda.bootstrapArgs().stream()
              .filter(DirectMethodHandleDesc.class::isInstance)
              .map(DirectMethodHandleDesc.class::cast)
              .filter(target -> target.owner().equals(owner))
              .map(SelfCallCheck::signatureOf);
      default -> Stream.empty();
    };
  }

  private static Signature signatureOf(DirectMethodHandleDesc target) {
    return new Signature(
        target.methodName(), MethodTypeDesc.ofDescriptor(target.lookupDescriptor()));
  }

  private static List<MethodModel> methodsOf(Class<?> type) {
    try (InputStream file = type.getResourceAsStream(ClassUtils.getClassFileName(type))) {
      return file == null ? List.of() : ClassFile.of().parse(file.readAllBytes()).methods();
    } catch (IOException | IllegalArgumentException _) {
      return List.of(); // a class that cannot be read, as in a native image, goes unchecked
    }
  }
}
