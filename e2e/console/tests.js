// All tests run in one process, so that they share the cluster and the browser.

require("./login.test.js");
require("./queues.test.js");
require("./messages.test.js");
require("./administration.test.js");
require("./keyboard.test.js");
require("./failover.test.js");
require("./group.test.js");
