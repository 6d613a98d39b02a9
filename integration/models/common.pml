/* Definitions that all models share. */

/* No client, or no server. */
#define NOBODY 9

#define when(condition, statement) if :: condition -> statement :: else fi
#define atLeast(variable, floor) when(variable < (floor), variable = (floor))
#define countDown(timer) when(timer > 0, timer--)

/*
 * One indivisible step, which is possible whenever its guard is true. The skip is for Spin, which does not allow a
 * d_step to end with a loop.
 */
#define step(guard, action) :: d_step { guard -> action; skip }

/* The only property that the models check. The name of the variable identifies the assertion in Spin's output. */
hidden byte holders;
#define checkExclusion(count) holders = (count); assert(holders <= 1)
