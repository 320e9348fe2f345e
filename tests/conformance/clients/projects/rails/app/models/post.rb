class Post < ActiveRecord::Base
  belongs_to :author
  enum state: { draft: "draft", published: "published" }
end
