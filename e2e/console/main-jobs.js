// The tests that the gate runs: logging in, working with queues and messages, administration and a failover.

require("./login.test.js");
require("./queues.test.js");
require("./messages.test.js");
require("./administration.test.js");
require("./failover.test.js");
