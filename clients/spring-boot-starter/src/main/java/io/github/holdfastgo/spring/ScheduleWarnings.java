package io.github.holdfastgo.spring;

import io.github.holdfastgo.shedlock.HoldfastLockProvider;
import java.lang.reflect.Method;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextRefreshedEvent;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.scheduling.config.ScheduledTaskHolder;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils.MethodFilter;

/**
 * Warns at startup of a schedule that cannot give a {@link ScheduledJob}, or a task on the ShedLock
 * provider, one run in each interval. Spring schedules its tasks in an earlier listener for the
 * same event.
 */
final class ScheduleWarnings implements ApplicationListener<ContextRefreshedEvent> {
  private static final Log LOG = LogFactory.getLog(ScheduleWarnings.class.getPackageName());

  private static final String ONE_THREAD =
      "The scheduler has only one thread for several tasks, including the jobs %s. A task that is"
          + " slow, or a job that waits for the store, makes the others start late, and a late job"
          + " can repeat another instance's run. Set spring.task.scheduling.pool.size to the number"
          + " of tasks.";

  private static final String TIMER =
      "The job %s has a fixedRate or fixedDelay of %s, and a holdAtLeast of %s. Each instance"
          + " counts from its own start, so the job will not run once in each interval. Use cron,"
          + " or set holdAtLeast to the time between runs and the timer to a tenth of that. The"
          + " price of such a timer is that after a failed run, each start on that instance logs an"
          + " error until holdAtLeast has passed.";

  private static final String LOCK_PROVIDER = "net.javacrumbs.shedlock.core.LockProvider";

  private final ConfigurableListableBeanFactory beans;
  private final HoldfastPostProcessor postProcessor;
  private final Attributes attributes;

  ScheduleWarnings(ConfigurableListableBeanFactory beans, HoldfastPostProcessor postProcessor) {
    this.beans = beans;
    this.postProcessor = postProcessor;
    attributes = new Attributes(beans);
  }

  @Override
  public void onApplicationEvent(ContextRefreshedEvent event) {
    // The event of a child context, such as Actuator's, comes here too.
    if (event.getApplicationContext().getAutowireCapableBeanFactory() != beans) {
      return;
    }
    try {
      check();
    } catch (RuntimeException e) {
      // A warning must not stop the application, as it could if a test has mocked the scheduler.
      LOG.debug("Cannot check the schedules of the jobs", e);
    }
  }

  private void check() {
    long tasks = countTasks();
    if (tasks == 0) {
      return; // scheduling is not enabled
    }
    var crowdedJobs = new TreeSet<String>();
    for (GuardedMethod method : postProcessor.jobs()) {
      for (Scheduled schedule : JobSpec.schedules(method.method)) {
        warnOfTimer(method.job, schedule);
        if (sharesOneThread(schedule)) {
          crowdedJobs.add(method.job.name());
        }
      }
    }
    for (Method method : shedLockTasks()) {
      if (JobSpec.schedules(method).stream().anyMatch(this::sharesOneThread)) {
        crowdedJobs.add(ClassUtils.getQualifiedMethodName(method));
      }
    }
    if (tasks > 1 && !crowdedJobs.isEmpty()) {
      LOG.warn(ONE_THREAD.formatted(crowdedJobs));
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
  private long countTasks() {
    return beans.getBeansOfType(ScheduledTaskHolder.class, false, false).values().stream()
        .flatMap(holder -> holder.getScheduledTasks().stream())
        .map(Object::toString)
        .distinct()
        .count();
  }

  private boolean sharesOneThread(Scheduled schedule) {
    if (attributes.evaluate(schedule.cron()).equals(Scheduled.CRON_DISABLED)) {
      return false;
    }
    Map<String, TaskScheduler> schedulers = beans.getBeansOfType(TaskScheduler.class, false, false);
    String name = attributes.evaluate(schedule.scheduler());
    if (name.isEmpty()) {
      name = schedulers.size() == 1 ? schedulers.keySet().iterator().next() : "taskScheduler";
    }
    if (!(schedulers.get(name) instanceof ThreadPoolTaskScheduler scheduler)) {
      return false;
    }
    // The bean is idle if a SchedulingConfigurer has given the tasks to another scheduler.
    var pool = scheduler.getScheduledThreadPoolExecutor();
    return pool.getCorePoolSize() == 1 && pool.getQueue().size() + pool.getActiveCount() > 1;
  }

  /**
   * A timer works only if it is so fast that holdAtLeast sets the pace. With a slower one, every
   * instance gets a run of its own, or a start just misses the end of the previous run's hold.
   */
  private void warnOfTimer(JobSpec job, Scheduled schedule) {
    if (job.periodic()) {
      return;
    }
    Duration interval = interval(schedule);
    if (interval != null && interval.multipliedBy(2).compareTo(job.holdAtLeast()) > 0) {
      LOG.warn(TIMER.formatted(job.name(), interval, job.holdAtLeast()));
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
