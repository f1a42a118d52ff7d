// All tests run in one process, so that they share the cluster and the browser.

require("./main-jobs.js");
require("./sso.test.js");
require("./diagnosis.test.js");
require("./search.test.js");
require("./forms.test.js");
require("./consequences.test.js");
require("./pages.test.js");
require("./keyboard.test.js");
require("./group.test.js");
require("./problems.test.js");
require("./tour.test.js");
