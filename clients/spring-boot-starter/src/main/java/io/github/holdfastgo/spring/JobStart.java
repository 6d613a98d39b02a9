package io.github.holdfastgo.spring;

import io.github.holdfastgo.HoldfastException;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.spring.Call.Outcome;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.ReflectionUtils;

/** One start of a {@link ScheduledJob}: the client's {@code runJob} around a {@link Call}. */
final class JobStart {
  private static final Log LOG = LogFactory.getLog(JobStart.class.getPackageName());

  /** Makes {@code runJob} record a failure although the call returned. The caller never gets it. */
  private static final class NotCompletedException extends Exception {
    private static final long serialVersionUID = 1;

    NotCompletedException(String reason) {
      super(reason);
    }

    /** Returns the text for the job's record, where this class's name would not help. */
    @Override
    public String toString() {
      return getMessage();
    }
  }

  private final GuardedMethod method;
  private final MethodInvocation invocation;
  private final Call call;
  private boolean committed; // the method has returned, and its own transaction has committed

  JobStart(GuardedMethod method, MethodInvocation invocation) {
    this.method = method;
    this.invocation = invocation;
    call = new Call(method);
  }

  /** Runs the method or skips it. It throws what the method or {@code runJob} throws. */
  void run() throws Exception {
    TransactionCheck.checkJob(method);
    JobSpec job = method.job;
    try {
      boolean ran = method.client.runJob(job.name(), job.options(), this::work);
      if (!ran) {
        String recently = job.periodic() ? "has succeeded in this period" : "has just run";
        LOG.info("skipped the %s job: it is running, or %s".formatted(job.name(), recently));
      }
    } catch (NotCompletedException e) {
      LOG.warn("the %s job is recorded as failed: %s".formatted(job.name(), e.getMessage()));
    } catch (InterruptedException e) {
      throw call.wasEntered() ? e : call.rethrowOrWrap(e);
    } catch (HoldfastException e) {
      if (!committed) {
        throw e;
      }
      // The caller would take an exception for a rollback.
      LOG.error("Lost the lock or failed to record the run after the commit of " + method.name, e);
    }
  }

  private void work(Lease lease) throws Exception {
    try {
      call.invokeAsJob(invocation, lease);
    } catch (Throwable e) {
      ReflectionUtils.rethrowException(e);
    }
    if (!call.bodyReturned()) {
      throw new NotCompletedException("other advice skipped the method, or hid its failure");
    }
    Outcome outcome = call.ownOutcome();
    if (outcome != null && outcome != Outcome.COMMITTED) {
      throw new NotCompletedException("its transaction did not commit");
    }
    committed = outcome == Outcome.COMMITTED;
  }
}
