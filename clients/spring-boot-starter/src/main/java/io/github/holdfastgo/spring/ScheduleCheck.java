package io.github.holdfastgo.spring;

import io.github.holdfastgo.shedlock.HoldfastLockProvider;
import java.lang.reflect.Method;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.annotation.SchedulingConfigurer;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.scheduling.config.ScheduledTaskRegistrar;
import org.springframework.scheduling.config.TaskSchedulerRouter;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils.MethodFilter;

/**
 * Refuses a schedule that cannot give a {@link ScheduledJob}, or a task on the ShedLock provider,
 * one run in each interval. If scheduling is enabled, Spring calls it after the application's own
 * configurers, and before it starts any task.
 */
final class ScheduleCheck implements SchedulingConfigurer {
  private static final String POOL_SIZE = "spring.task.scheduling.pool.size";

  private static final String ONE_THREAD =
      "the scheduler has only its one default thread for %d tasks, including the jobs %s, and a job"
          + " that another task has delayed can repeat another instance's run; set "
          + POOL_SIZE
          + " to the number of tasks";

  private static final String TIMER =
      "the job %s has a fixedRate or fixedDelay of %s and a holdAtLeast of %s, so it would not run"
          + " once in each interval, because each instance counts from its own start; use cron, or"
          + " set holdAtLeast to the time between runs and the timer to a tenth of that";

  private static final String SCHEDULER = TaskSchedulerRouter.DEFAULT_TASK_SCHEDULER_BEAN_NAME;

  private static final String LOCK_PROVIDER = "net.javacrumbs.shedlock.core.LockProvider";

  private final ConfigurableListableBeanFactory beans;
  private final Environment environment;
  private final HoldfastPostProcessor postProcessor;
  private final Attributes attributes;

  ScheduleCheck(
      ConfigurableListableBeanFactory beans,
      Environment environment,
      HoldfastPostProcessor postProcessor) {
    this.beans = beans;
    this.environment = environment;
    this.postProcessor = postProcessor;
    attributes = new Attributes(beans);
  }

  @Override
  public void configureTasks(ScheduledTaskRegistrar registrar) {
    for (GuardedMethod method : postProcessor.jobs()) {
      JobSpec.schedules(method.method).forEach(schedule -> checkTimer(method.job, schedule));
    }
    long tasks = countTasks(registrar);
    if (tasks < 2 || !hasOnlyTheDefaultThread(registrar)) {
      return;
    }
    var jobs = new TreeSet<String>();
    for (GuardedMethod method : postProcessor.jobs()) {
      if (usesDefaultScheduler(method.method)) {
        jobs.add(method.job.name());
      }
    }
    for (Method method : shedLockTasks()) {
      if (usesDefaultScheduler(method)) {
        jobs.add(ClassUtils.getQualifiedMethodName(method));
      }
    }
    if (!jobs.isEmpty()) {
      throw new IllegalStateException(ONE_THREAD.formatted(tasks, jobs));
    }
  }

  /** Returns the methods with SchedulerLock, if Holdfast provides their locks. */
  private List<Method> shedLockTasks() {
    if (!ClassUtils.isPresent(LOCK_PROVIDER, getClass().getClassLoader())
        || beans.getBeanNamesForType(HoldfastLockProvider.class, false, false).length == 0) {
      return List.of();
    }
    MethodFilter hasLock =
        method -> AnnotatedElementUtils.isAnnotated(method, JobSpec.SCHEDULER_LOCK);
    var tasks = new ArrayList<Method>();
    for (String name : beans.getSingletonNames()) {
      Class<?> type = AopProxyUtils.ultimateTargetClass(beans.getSingleton(name));
      tasks.addAll(MethodIntrospector.selectMethods(ClassUtils.getUserClass(type), hasLock));
    }
    return tasks;
  }

  /** A task's text names its method, so a method with several schedules counts once. */
  private static long countTasks(ScheduledTaskRegistrar registrar) {
    return Stream.of(
            registrar.getCronTaskList(),
            registrar.getFixedRateTaskList(),
            registrar.getFixedDelayTaskList(),
            registrar.getTriggerTaskList())
        .flatMap(List::stream)
        .map(Object::toString)
        .distinct()
        .count();
  }

  private boolean usesDefaultScheduler(Method method) {
    return JobSpec.schedules(method).stream()
        .filter(schedule -> !attributes.evaluate(schedule.cron()).equals(Scheduled.CRON_DISABLED))
        .anyMatch(schedule -> attributes.evaluate(schedule.scheduler()).isEmpty());
  }

  /** Reports whether the tasks get Spring Boot's scheduler, and nobody has chosen its size. */
  private boolean hasOnlyTheDefaultThread(ScheduledTaskRegistrar registrar) {
    // A configurer that has its own scheduler replaces the router.
    if (!(registrar.getScheduler() instanceof TaskSchedulerRouter)
        || !beans.containsBeanDefinition(SCHEDULER)
        || Binder.get(environment).bind(POOL_SIZE, String.class).isBound()) {
      return false;
    }
    String declaredBy = beans.getBeanDefinition(SCHEDULER).getFactoryBeanName();
    return declaredBy != null
        && declaredBy.startsWith("org.springframework.boot.")
        && beans.getBean(SCHEDULER) instanceof ThreadPoolTaskScheduler scheduler
        && scheduler.getScheduledThreadPoolExecutor().getCorePoolSize() == 1;
  }

  /**
   * A timer works only if it is so fast that holdAtLeast sets the pace. With a slower one, every
   * instance gets a run of its own, or a start just misses the end of the previous run's hold.
   */
  private void checkTimer(JobSpec job, Scheduled schedule) {
    if (job.periodic()) {
      return;
    }
    Duration interval = interval(schedule);
    if (interval != null && interval.multipliedBy(2).compareTo(job.holdAtLeast()) > 0) {
      throw new IllegalStateException(TIMER.formatted(job.name(), interval, job.holdAtLeast()));
    }
  }

  /** Returns the fixedRate or the fixedDelay, or null. Spring allows only one of the four forms. */
  private Duration interval(Scheduled schedule) {
    ChronoUnit unit = schedule.timeUnit().toChronoUnit();
    long amount = Math.max(schedule.fixedRate(), schedule.fixedDelay());
    if (amount >= 0) {
      return Duration.of(amount, unit);
    }
    String text = attributes.evaluate(schedule.fixedRateString() + schedule.fixedDelayString());
    try {
      return DurationStyle.detectAndParse(text, unit);
    } catch (IllegalArgumentException e) {
      return null; // there is none, or it has a form that only Spring's scheduler knows
    }
  }
}
